"""Runs Prometheus with the alert rules, and with the targets that the operator derives from the ServiceMonitor."""

import http.client
import json
import os
import re
import subprocess
from urllib.parse import urlencode

from kubelet import REPOSITORY, WORK, Resource, find
from release import Release

# The values with which the manual gives Prometheus a login, and the Secret that they name.
MONITOR_USER = {"monitor": {"password": "for-prometheus", "rules": "+info"}}
SERVICE_MONITOR = {"enabled": True, "existingSecret": "monitor"}
SECRETS = {"monitor": {"username": "monitor", "password": "for-prometheus"}}


def start_prometheus(release: Release) -> None:
    monitor = find(release.resources, "ServiceMonitor", "cache")["spec"]
    [endpoint] = monitor["endpoints"]
    targets = [
        {"targets": [f"{pod.ip}:{port['port']}"], "labels": {"__meta_kubernetes_pod_name": pod.name}}
        for service in release.resources
        if service["kind"] == "Service" and selects(monitor["selector"]["matchLabels"], service)
        for port in service["spec"]["ports"]
        if port["name"] == endpoint["port"]
        for pod in release.pods.values()
        if selects(service["spec"]["selector"], pod.owner["spec"]["template"])
    ]
    job = {
        "job_name": "monitor",
        "scheme": endpoint["scheme"],
        "basic_auth": {field: SECRETS[key["name"]][key["key"]] for field, key in endpoint["basicAuth"].items()},
        "tls_config": {"ca_file": str(WORK / "ca.crt"), "server_name": endpoint["tlsConfig"]["serverName"]},
        "static_configs": targets,
        "relabel_configs": [
            {re.sub("([A-Z])", r"_\1", name).lower(): value for name, value in rule.items()}
            for rule in endpoint["relabelings"]
        ],
    }
    rules = (REPOSITORY / "deploy/monitoring/alerts.yaml").read_text()
    (WORK / "alerts.yaml").write_text(re.sub(r"\bfor: \w+", "for: 0s", rules))
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config = {"global": intervals, "rule_files": ["alerts.yaml"], "scrape_configs": [job]}
    (WORK / "prometheus.json").write_text(json.dumps(config))
    options = ["--config.file=prometheus.json", "--web.listen-address=127.0.0.1:9090", "--storage.tsdb.path=tsdb"]
    with (WORK / "prometheus.log").open("w") as log:
        subprocess.Popen([os.environ["RUSSET_TEST_PROMETHEUS"], *options], cwd=WORK, stderr=log)


def selects(selector: dict[str, str], resource: Resource) -> bool:
    return bool(selector.items() <= resource["metadata"]["labels"].items())


def has_result(query: str) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", 9090, timeout=10)
    connection.request("GET", f"/api/v1/query?{urlencode({'query': query})}")
    return b'"value"' in connection.getresponse().read()
