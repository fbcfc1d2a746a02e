"""etcd, the API server, the controllers, the scheduler and CoreDNS, which run without emulation."""

import base64
import json
import secrets

from testbed import GATEWAY, RUN, SERVICE_NETWORK, kubectl, shell, spawn, wait_for

KUBECONFIG = RUN / "kubeconfig"
ETCD = "http://127.0.0.1:2379"
# Answers are cached for 30 s, so a pod's name resolves to its old address for a while.
COREFILE = f""". {{
    bind {GATEWAY}
    errors
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig {KUBECONFIG} testbed
        ttl 30
    }}
    cache 30
    template ANY ANY svc {{
        rcode NXDOMAIN
    }}
}}
"""


def start() -> None:
    write_credentials()
    spawn("etcd", "etcd", "--data-dir=etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}")
    spawn(
        "kube-apiserver",
        "kube-apiserver",
        f"--etcd-servers={ETCD}",
        f"--advertise-address={GATEWAY}",
        f"--service-cluster-ip-range={SERVICE_NETWORK}",
        "--tls-cert-file=api.crt",
        "--tls-private-key-file=api.key",
        "--token-auth-file=tokens.csv",
        "--authorization-mode=RBAC",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=api.crt",
        "--service-account-signing-key-file=api.key",
        "--kubelet-preferred-address-types=InternalIP",
        # Copies a node's zone label to its pods. Kubernetes 1.35 does that by default.
        "--feature-gates=PodTopologyLabelsAdmission=true",
    )
    wait_for("the API server", lambda: kubectl("get", "--raw=/readyz") == "ok")
    common = f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0"
    spawn("kube-scheduler", "kube-scheduler", *common)
    spawn(
        "kube-controller-manager",
        "kube-controller-manager",
        *common,
        "--root-ca-file=api.crt",
        "--service-account-private-key-file=api.key",
        "--node-monitor-grace-period=90s",
    )
    (RUN / "Corefile").write_text(COREFILE)
    spawn("coredns", "coredns")
    kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")


def write_credentials() -> None:
    """All components share one administrator's token."""
    shell(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kubernetes \
        -keyout api.key -out api.crt -addext subjectAltName=IP:{GATEWAY}""")
    token, certificate = secrets.token_hex(), base64.b64encode((RUN / "api.crt").read_bytes()).decode()
    (RUN / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    cluster = {"server": f"https://{GATEWAY}:6443", "certificate-authority-data": certificate}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "testbed", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "testbed", "context": {"cluster": "testbed", "user": "admin"}}],
        "current-context": "testbed",
    }
    KUBECONFIG.touch(0o600)
    KUBECONFIG.write_text(json.dumps(config))
