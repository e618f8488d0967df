"""The Vagrantfile describes the machines in config.yaml.

tests/vagrant/ verifies that Vagrant accepts the file and starts the machines.
"""

import json
import os
import subprocess
from typing import Any

import pytest

from etcdops.config.load import load_config
from etcdops.paths import ROOT
from tests.support.hosts import install

PROVIDERS = ("virtualbox", "libvirt")
# A Vagrant stub that accepts every call in the Vagrantfile and prints the settings as
# JSON.
RECORDER = """
require "json"
require "pathname"
class Section
  def initialize; @said = {}; end
  def method_missing(name, *words, **named, &block)
    key = name.to_s.chomp("=")
    if block
      section = (@said[key] ||= {})[words.first] = Section.new
      block.call(section, section.override)
    elsif words.empty?
      @said[key] ||= Section.new
    else
      @said[key] = named.empty? ? words.last : named
    end
  end
  def respond_to_missing?(*) = true
  def to_json(*rest) = @said.to_json(*rest)
end
module Vagrant
  def self.user_data_path = Pathname.new("/nonexistent")
  def self.configure(_) = Section.new.tap { |section| yield section }.then { |section| puts section.to_json }
end
load ARGV[0]
"""


@pytest.fixture(scope="module")
def ruby() -> None:
    install(("ruby",))


def described(**environment: str) -> dict[str, Any]:
    """Return the Vagrantfile's settings with these environment variables set."""
    argv = ["ruby", "-e", RECORDER, ROOT / "Vagrantfile"]
    done = subprocess.run(
        argv,
        env={"PATH": os.environ["PATH"], **environment},
        capture_output=True,
        text=True,
        check=True,
    )
    settings: dict[str, Any] = json.loads(done.stdout)["vm"]
    return settings


@pytest.mark.usefixtures("ruby")
def test_config_yaml_describes_the_machines() -> None:
    machines = described()["define"]
    networks = {name: machine["vm"]["network"] for name, machine in machines.items()}
    members = load_config(ROOT / "config.yaml").members
    assert {name: network["ip"] for name, network in networks.items()} == {
        member.name: member.address for member in members
    }
    assert {name: machine["vm"]["hostname"] for name, machine in machines.items()} == {
        name: name for name in machines
    }
    # Otherwise, a machine would resolve its own name to 127.0.2.1.
    assert {network["hostname"] for network in networks.values()} == {True}


@pytest.mark.usefixtures("ruby")
def test_environment_variables_override_the_defaults() -> None:
    settings = described(
        ETCD_LAB_BOX="mine",
        ETCD_LAB_NODES="5",
        ETCD_LAB_MEMORY="2048",
        ETCD_LAB_CPUS="2",
        ETCD_LAB_DRIVER="qemu",
    )
    assert settings["box"] == "mine"
    assert settings["synced_folder"]["disabled"] is True
    assert [machine["vm"]["network"]["ip"] for machine in settings["define"].values()][
        -1
    ] == "192.168.40.104"
    virtualbox, libvirt = (settings["provider"][name] for name in PROVIDERS)
    for provider in (virtualbox, libvirt):
        assert (provider["memory"], provider["cpus"]) == (2048, 2)
    assert (libvirt["driver"], libvirt["cpu_mode"]) == ("qemu", "custom")
    assert "cpu_mode" not in described()["provider"]["libvirt"]


@pytest.mark.usefixtures("ruby")
@pytest.mark.parametrize("provider", PROVIDERS)
def test_no_default_box_comes_from_the_registry(provider: str) -> None:
    """Vagrant would query its registry for a box without a URL."""
    settings = described()["provider"][provider]["override"]["vm"]
    assert settings["box_url"].endswith(".box")
