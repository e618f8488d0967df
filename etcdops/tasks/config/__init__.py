"""The ``config`` task, which lists, shows and changes the settings in config.yaml.

``get_set`` has the entry points. The other modules compute the effective values
(``listing``), suggest corrections for rejected input (``suggestions``), and explain how
to copy backups to a new store (``store_migration``).
"""
