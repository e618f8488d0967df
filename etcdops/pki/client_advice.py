"""What to tell operators when their applications need a new CA file.

etcd's Go client, like most others, reads its CA file only at startup. It keeps working
over its open connections, and is locked out at the members' next restart. Our own
checks reread their files, so they cannot detect this.
"""

RESTART_APPLICATION = (
    "restart the application, because most read their CA file only at startup"
)
# The consequence of replacing a CA, for hints that recommend it.
CLIENTS_NEED_NEW_CA = "every client needs new files and a restart"
