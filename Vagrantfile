# -*- mode: ruby -*-
# frozen_string_literal: true

# The virtual machines that the shipped config.yaml describes: etcd01 to etcd03 at 192.168.40.100 to .102.
# Then: ./inv deploy
#
#   ETCD_LAB_BOX      the name of a box          see below
#   ETCD_LAB_BOX_URL  its address, or its file
#   ETCD_LAB_NODES    how many machines          3
#   ETCD_LAB_MEMORY   MiB for each               1024
#   ETCD_LAB_CPUS     processors for each        1
#   ETCD_LAB_DRIVER   libvirt's domain type      kvm; qemu emulates where KVM does not work (slow)
#
# VirtualBox 6.1.28 and newer allows host-only networks in 192.168.56.0/21 alone, unless a line of
# /etc/vbox/networks.conf allows another.  That file replaces the default ranges, so repeat them:
#
#   * 192.168.40.0/24 192.168.56.0/21 fe80::/10
#
# The three need 6 GiB of memory with qemu, and 3 GiB otherwise.

box_url = ENV["ETCD_LAB_BOX_URL"]
# Vagrant downloads nothing if it has a box of that name, so each address gets a name of its own.
box = ENV["ETCD_LAB_BOX"] || (File.basename(box_url, ".box") if box_url)
count = Integer(ENV.fetch("ETCD_LAB_NODES", "3"))
memory = Integer(ENV.fetch("ETCD_LAB_MEMORY", "1024"))
cpus = Integer(ENV.fetch("ETCD_LAB_CPUS", "1"))
driver = ENV.fetch("ETCD_LAB_DRIVER", "kvm")

# Each default box has a name and an address, so that it does not depend on Vagrant's registry.
ubuntu = ["etcd-lab-ubuntu-22.04",
          "https://cloud-images.ubuntu.com/jammy/current/jammy-server-cloudimg-amd64-vagrant.box"]
centos = ["etcd-lab-centos-stream-9",
          "https://cloud.centos.org/centos/9-stream/x86_64/images/" \
          "CentOS-Stream-Vagrant-9-latest.x86_64.vagrant-libvirt.box"]
built = ["etcd-lab", File.expand_path("etcd-lab.box", __dir__)] # by ./inv lab.box

# Whoever has this box from the registry goes on using it.
debian = "debian/bookworm64"
has_debian = lambda do |provider|
  Vagrant.user_data_path.glob("boxes/debian-VAGRANTSLASH-bookworm64/**/#{provider}").any?
end

use_untested = lambda do |override, (name, url)|
  override.vm.box = name
  override.vm.box_url = url
  # A trigger, because Vagrant also runs the blocks of the providers that are not in use.
  override.trigger.before :up, only_on: "etcd01", warn: "etcdops is not tested with the box #{name}; see docs/lab.md"
end

Vagrant.configure("2") do |config|
  config.vm.box = box || debian
  config.vm.box_url = box_url
  config.vm.box_check_update = false
  config.vm.boot_timeout = 600 # emulated machines boot in minutes
  config.ssh.insert_key = false # config.yaml names the one key that Vagrant keeps for all machines
  # It would copy the project into each machine, with the CA's key.
  config.vm.synced_folder ".", "/vagrant", disabled: true
  # A minimal RHEL or Rocky has no tar.
  config.vm.provision "shell", inline: "command -v tar >/dev/null || dnf -y install tar"

  config.vm.provider :virtualbox do |virtualbox, override|
    use_untested.call(override, has_debian.call("virtualbox") ? debian : ubuntu) unless box
    virtualbox.memory = memory
    virtualbox.cpus = cpus
    virtualbox.linked_clone = true
    virtualbox.check_guest_additions = false
  end

  config.vm.provider :libvirt do |libvirt, override|
    if !box && File.exist?(built.last)
      override.vm.box, override.vm.box_url = built
    elsif !box
      use_untested.call(override, has_debian.call("libvirt") ? debian : centos)
    end
    libvirt.driver = driver
    libvirt.memory = memory
    libvirt.cpus = cpus
    libvirt.graphics_type = "none"
    if driver == "qemu" # the default, host-model, wants the features of a processor that is not there
      libvirt.cpu_mode = "custom"
      libvirt.cpu_model = "qemu64"
    end
  end

  (1..count).each do |number|
    name = format("etcd%02d", number)
    config.vm.define name do |machine|
      machine.vm.hostname = name
      # hostname: /etc/hosts gives the name this address, and not 127.0.2.1.  Libvirt's first interface, with the
      # way out, is not this one.
      machine.vm.network :private_network,
                         ip: "192.168.40.#{99 + number}",
                         netmask: "255.255.255.0",
                         hostname: true,
                         libvirt__network_name: "etcd-lab",
                         libvirt__forward_mode: "none",
                         libvirt__dhcp_enabled: false
    end
  end
end
