"""Validate the Vagrantfile and its choice of box with Vagrant, for both providers.

Neither VirtualBox nor libvirtd is contacted.
"""

import json
import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import pytest

from etcdops.paths import ROOT
from etcdops.tasks.lab import box
from tests.support.hosts import install

PROVIDERS = ("virtualbox", "libvirt")
DEBIAN = "debian/bookworm64"
PACKAGES = ("vagrant", "vagrant-libvirt")
VBOXMANAGE = (
    # Vagrant needs only the version before it reads the provider's settings.
    "#!/bin/sh\necho 7.0.20r163906\n"
)

# Prints a machine's box name and URL, and whether the box is installed.
SHOW_BOX = """
require "vagrant"
machine = Vagrant::Environment.new.machine(:etcd01, ARGV[0].to_sym)
puts [machine.config.vm.box, machine.config.vm.box_url&.first, !!machine.box].to_json
"""
# Runs the triggers that come before `vagrant up`, which would download the box.
BEFORE_UP = """
require "vagrant"
vagrant = Vagrant::Environment.new(ui_class: Vagrant::UI::Basic)
vagrant.machine_names.each do |name|
  vagrant.machine(name, ARGV[0].to_sym).triggers.fire(:up, :before, name.to_s, :action)
end
"""


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """Install Vagrant, and return a home directory that holds the Vagrantfile."""
    install(PACKAGES)
    shutil.copy(ROOT / "Vagrantfile", tmp_path)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/VBoxManage").write_text(VBOXMANAGE)
    (tmp_path / "bin/VBoxManage").chmod(0o755)
    return tmp_path


def run(place: Path, *argv: str, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = {
        "PATH": f"{place}/bin:{os.environ['PATH']}",
        "HOME": str(place),
        "VAGRANT_CHECKPOINT_DISABLE": "1",
        **variables,
    }
    return subprocess.run(
        argv, cwd=place, env=environment, capture_output=True, text=True, timeout=300
    )


def validate(place: Path, text: str, provider: str) -> subprocess.CompletedProcess[str]:
    (place / "Vagrantfile").write_text(text)
    return run(place, "vagrant", "validate", VAGRANT_DEFAULT_PROVIDER=provider)


def box_of(place: Path, provider: str, **variables: str) -> list[Any]:
    done = run(place, "ruby", "-e", SHOW_BOX, provider, **variables)
    assert done.returncode == 0, done
    shown: list[Any] = json.loads(done.stdout)
    return shown


def add_debian(place: Path, provider: str) -> None:
    """Add an empty box under the name that Debian's box had in the registry."""
    (place / "metadata.json").write_text(json.dumps({"provider": provider}))
    with tarfile.open(place / "empty.box", "w") as tar:
        tar.add(place / "metadata.json", "metadata.json")
    done = run(place, "vagrant", "box", "add", "--name", DEBIAN, "./empty.box")
    assert done.returncode == 0, done


@pytest.mark.parametrize("provider", PROVIDERS)
def test_vagrantfile_is_valid(place: Path, provider: str) -> None:
    done = validate(place, (ROOT / "Vagrantfile").read_text(), provider)
    assert (done.returncode, done.stdout) == (
        0,
        "Vagrantfile validated successfully.\n",
    ), done


@pytest.mark.parametrize("provider", PROVIDERS)
def test_validation_rejects_an_unknown_provider_setting(
    place: Path, provider: str
) -> None:
    done = validate(
        place,
        (ROOT / "Vagrantfile")
        .read_text()
        .replace(f"{provider}.cpus", f"{provider}.cpu_s"),
        provider,
    )
    assert done.returncode == 1
    assert "cpu_s" in done.stderr


@pytest.mark.parametrize(
    ("provider", "other", "server"),
    [
        ("virtualbox", "libvirt", "https://cloud-images.ubuntu.com/"),
        ("libvirt", "virtualbox", "https://cloud.centos.org/"),
    ],
)
def test_a_box_is_downloaded_unless_vagrant_has_debian(
    place: Path, provider: str, other: str, server: str
) -> None:
    add_debian(place, other)
    _, url, _ = box_of(place, provider)
    assert url.startswith(server)
    add_debian(place, provider)
    assert box_of(place, provider) == [DEBIAN, None, True]


def test_libvirt_prefers_the_locally_built_box(place: Path) -> None:
    add_debian(place, "libvirt")
    built = place / box.FILE_NAME
    built.touch()
    assert box_of(place, "libvirt") == ["etcd-lab", str(built), False]
    assert str(built) not in box_of(place, "virtualbox")


@pytest.mark.parametrize("provider", PROVIDERS)
def test_environment_variables_override_the_default_box(
    place: Path, provider: str
) -> None:
    (place / box.FILE_NAME).touch()
    url = "file:///srv/rocky-9.box"
    assert box_of(place, provider, ETCD_LAB_BOX="mine") == ["mine", None, False]
    assert box_of(place, provider, ETCD_LAB_BOX_URL=url) == ["rocky-9", url, False]


def test_up_prints_one_notice_if_it_selects_an_untested_box(place: Path) -> None:
    def noticed(provider: str, **variables: str) -> list[str]:
        done = run(place, "ruby", "-e", BEFORE_UP, provider, **variables)
        assert done.returncode == 0, done
        return re.findall(r"not tested with the box (\S+);", done.stdout)

    assert noticed("virtualbox") == ["etcd-lab-ubuntu-22.04"]
    assert noticed("libvirt") == ["etcd-lab-centos-stream-9"]
    assert noticed("libvirt", ETCD_LAB_BOX="mine") == []
    add_debian(place, "libvirt")
    assert noticed("libvirt") == [DEBIAN]
    (place / box.FILE_NAME).touch()
    assert noticed("libvirt") == []
