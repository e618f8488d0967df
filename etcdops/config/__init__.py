"""The schema of config.yaml, and the code that reads and edits the file.

``settings`` defines the sections as pydantic models, using the value types in
``types``. ``load`` parses and validates a file into a ``Config``. ``edit_config``
changes a file while preserving its comments and layout.

A *key* is the dotted name of a setting or section, such as ``backup.keep.last``.
*Values* are the file's content as plain dicts and lists, before validation.
"""

import os

# Otherwise pydantic scans all installed packages for plugins, which takes longer than
# validating a config.yaml.
os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
