"""The three emulated guests, and their configuration. Each routes a subnet to its pods."""

import json
import os
import re
import signal
import socket
import time
from dataclasses import dataclass

import registry
import volumes
from control_plane import KUBECONFIG
from testbed import GATEWAY, HERE, LOGS, NODE_IMAGE, POD_NETWORK, RUN, SERVICE_NETWORK, SLOWDOWN, run, shell, spawn

KERNEL_OPTIONS = "root=/dev/vda rw init=/usr/local/sbin/init console=ttyS0 loglevel=5 panic=-1 net.ifnames=0"
KERNEL_OPTIONS += " no_timer_check tsc=reliable"
# These only save CPU time. With random addresses, QEMU translates every program again for each process.
KERNEL_OPTIONS += " norandmaps mitigations=off init_on_alloc=0 audit=0 apparmor=0 nowatchdog"
KERNEL_OPTIONS += " highres=off preempt=none psi=0 hardened_usercopy=off randomize_kstack_offset=off"
CONTAINERD = f"""version = 2
[debug]
level = "warn"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{registry.REPOSITORY_NAME}:pause"
disable_apparmor = true
cni = {{ bin_dir = "/usr/lib/cni" }}
registry = {{ config_path = "/etc/containerd/certs.d" }}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{ BinaryName = "crun" }}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [GATEWAY],
    "clusterDomain": "cluster.local",
    "makeIPTablesUtilChains": False,
    "runtimeRequestTimeout": "10m",
    # These only save CPU time. Containers have their own cgroups and limits, but pods have none.
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "localStorageCapacityIsolation": False,
    "nodeStatusUpdateFrequency": "30s",
    "volumeStatsAggPeriod": "1h",
    "containerLogMonitorInterval": "10m",
    "cpuManagerReconcilePeriod": "10m",
}
KUBE_PROXY = {
    "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
    "kind": "KubeProxyConfiguration",
    "clientConnection": {"kubeconfig": "/etc/kubeconfig"},
    "clusterCIDR": POD_NETWORK,
    "mode": "nftables",
    "nftables": {"syncPeriod": "10m"},
    "conntrack": {"maxPerCore": 0},
}


@dataclass(frozen=True)
class Node:
    name: str
    ip: str
    pod_network: str
    zone: str

    def create(self) -> None:
        shell(f"""
            ip tuntap add {self.name} mode tap
            ip link set {self.name} master nodes up
            ip route add {self.pod_network} via {self.ip}""")
        run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", NODE_IMAGE / "root.ext4", f"{self.name}.qcow2")
        self.write_configuration()

    def write_configuration(self) -> None:
        for name, text in self.files().items():
            path = RUN / self.name / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        run("tar", "-cf", f"{self.name}.tar", "-C", self.name, "init", "etc")

    def files(self) -> dict[str, str]:
        routes = [f"route add {peer.pod_network} via {peer.ip}" for peer in NODES if peer != self]
        links = ["link set lo up", "link set eth0 up", f"address add {self.ip}/24 dev eth0"]
        addresses = {"type": "host-local", "subnet": self.pod_network, "routes": [{"dst": "0.0.0.0/0"}]}
        cni = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
        return {
            "init": (HERE / "node-init").read_text(),
            "etc/hostname": self.name,
            "etc/hosts": f"127.0.0.1 localhost\n{self.ip} {self.name}\n",
            "etc/machine-id": self.name.encode().hex().zfill(32),
            "etc/node-ip": self.ip,
            "etc/network.batch": "\n".join([*links, *routes, f"route add default via {GATEWAY}\n"]),
            "etc/cni/net.d/pods.conflist": json.dumps(cni),
            "etc/containerd/config.toml": CONTAINERD,
            "etc/containerd/certs.d/registry.test/hosts.toml": f'[host."http://{GATEWAY}:{registry.PORT}"]\n',
            "etc/kubeconfig": KUBECONFIG.read_text(),
            "etc/kubelet.json": json.dumps(KUBELET),
            "etc/kube-proxy.json": json.dumps(KUBE_PROXY),
        }

    def boot(self) -> None:
        drives = [f"file={self.name}.qcow2", f"file={self.name}.tar,format=raw"]
        drives += [f"file={disk.name},format=raw,file.locking=off" for disk in volumes.DISKS.values()]
        mac = f"02:00:00:00:01:{self.ip.split('.')[-1]}"
        pid = spawn(
            f"{self.name}-qemu",
            *["env", f"LD_PRELOAD={RUN}/slow_clock.so"],
            *["qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-m", "6G", "-nodefaults", "-no-reboot"],
            *["-kernel", NODE_IMAGE / "vmlinuz", "-initrd", NODE_IMAGE / "initrd.img", "-append", KERNEL_OPTIONS],
            # The host does not crash, so it need not flush.
            *[word for drive in drives for word in ("-drive", f"{drive},if=virtio,cache=unsafe,discard=unmap")],
            *["-nic", f"tap,ifname={self.name},script=no,downscript=no,model=virtio-net-pci,mac={mac}"],
            *["-device", "virtio-rng-pci", "-device", "virtio-balloon-pci,free-page-reporting=on", "-display", "none"],
            *["-chardev", f"file,id=console,path={LOGS}/{self.name}-console.log,append=on"],
            *["-chardev", f"file,id=daemons,path={LOGS}/{self.name}-daemons.log,append=on"],
            *["-serial", "chardev:console", "-device", "virtio-serial-pci", "-device", "virtconsole,chardev=daemons"],
            *["-chardev", f"socket,id=shell,path={self.name}.shell,server=on,wait=off"],
            *["-device", "virtconsole,chardev=shell"],
        )
        (RUN / f"{self.name}.pid").write_text(str(pid))

    def kill(self) -> None:
        os.kill(int((RUN / f"{self.name}.pid").read_text()), signal.SIGKILL)

    def set_clock(self) -> None:
        """Sets the guest's slow clock to the host's time."""
        with socket.socket(socket.AF_UNIX) as console:
            console.settimeout(60)
            console.connect(str(RUN / f"{self.name}.shell"))
            # The terminal echoes the command, which must therefore differ from its output.
            console.sendall(f"date --set=@{time.time():.0f} +clock-%s\n".encode())
            with console.makefile(errors="replace") as output:
                assert any(re.search(r"clock-\d+", line) for line in output), f"{self.name} closed its console"

    def route_services(self) -> None:
        """Makes the clients reach Services through this node's kube-proxy."""
        run("ip", "route", "replace", SERVICE_NETWORK, "via", self.ip)


def build_slow_clock() -> None:
    run("cc", "-O2", "-shared", "-fPIC", f"-DSLOWDOWN={SLOWDOWN}", "-o", "slow_clock.so", HERE / "slow_clock.c")


NODES = [
    Node(f"node{number}", f"198.18.0.1{number}", f"198.19.{number}.0/24", f"zone-{number}") for number in (1, 2, 3)
]
