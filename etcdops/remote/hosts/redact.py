"""Hide the values in etcd.conf and in systemd units that may be secret.

Plans, warnings and diffs quote these files, and end up in run records and in the logs
of pipelines. Anyone may have edited a host's copy, so a value is shown only if its kind
of setting is known to hold no secret.
"""

import re

from etcdops.config.keys import HIDDEN
from etcdops.config.settings import MANAGED_SETTINGS, PLAIN_UNIT_KEYS
from etcdops.formats.etcd import flags

# A discovery URL has its token in the path.
SECRET_NAME = re.compile("pass|secret|credential|discovery|input|token$", re.IGNORECASE)
# The login or query of a URL, or a comment or another assignment after the value.
SECRET_PART = re.compile(r"[@?#]|\s\S*=")
# These take only systemd's own words, numbers, file names or the names of units.
OTHER_UNIT_KEYS = re.compile(
    "(Kill|Private|Restrict|SystemCall|Start|Syslog).*|Type|UMask|Slice"
    "|Wants|Requires|BindsTo|PartOf|Conflicts|WantedBy|OnFailure|EnvironmentFile"
)
# ETCDOPS_STARTED_WITH is not listed: as a hash of the unit, it would confirm a guess at
# a password in there.
PLAIN_VARIABLES = re.compile(
    "GO(GC|DEBUG|MAXPROCS|MEMLIMIT|TRACEBACK)|ETCD_UNSUPPORTED_ARCH"
    "|ETCDOPS_(CLIENT|PEER)_CA"
)


def variable_value(name: str, value: str) -> str:
    """Return the value of an environment variable of etcd, or ``HIDDEN``."""
    flag = flags.flag_for_variable(name)
    is_flag = flags.is_setting(flag) or MANAGED_SETTINGS.fullmatch(flag)
    if not ((name.startswith("ETCD_") and is_flag) or PLAIN_VARIABLES.fullmatch(name)):
        return HIDDEN
    return HIDDEN if SECRET_NAME.search(name) or SECRET_PART.search(value) else value


def unit_value(key: str, value: str) -> str:
    """Return the value of a unit's setting, with ``HIDDEN`` for what may be secret."""
    if key == "Environment" and (variable := re.match(r'"?(\w+)=(.*)', value)):
        name, rest = variable.groups()
        return value if variable_value(name, rest) == rest else f"{name}={HIDDEN}"
    is_known = PLAIN_UNIT_KEYS.fullmatch(key) or OTHER_UNIT_KEYS.fullmatch(key)
    is_plain = is_known or value in {"yes", "no", "true", "false"}
    may_be_secret = SECRET_NAME.search(key) or SECRET_PART.search(value)
    return value if is_plain and not may_be_secret else HIDDEN
