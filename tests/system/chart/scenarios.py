"""Operates the Helm chart in one of its modes: scenarios.py PROGRAM MODE. deploy.rs runs it."""

import sys

import redis

from kubelet import WORK, set_up_machine
from monitoring import has_result, start_prometheus
from release import APPLICATION, Release, wait_until

TLS = {"existingSecret": "tls"}
KEYS = [f"shop:{number}" for number in range(50)]


def standalone() -> None:
    release = Release(mode="standalone")
    client = redis.Redis(release.pods["cache-0"].host, **APPLICATION)
    client.set("shop:a", "kept")
    assert "no permissions" in release.admin("cache-0").acl_dryrun("shop", "GET", "other")
    release.pods.pop("cache-0").terminate()
    release.reconcile()
    assert release.admin("cache-0").get("shop:a") == "kept"


def sentinel() -> None:
    # On a loaded machine, the default would start failovers that the scenario does not expect.
    patient = {"downAfterMilliseconds": 60_000}
    release = Release(mode="sentinel", sentinel=patient, tls=TLS, serviceMonitor={"enabled": True})
    start_prometheus(release)
    sentinels = [f"cache-sentinel-{ordinal}" for ordinal in range(3)]

    def is_settled(master: str) -> bool:
        views = [release.admin(name).sentinel_master("mymaster") for name in sentinels]
        expected = {"ip": release.pods[master].host, "num-slaves": 1, "num-other-sentinels": 2}
        return all(expected.items() <= view.items() for view in views)

    def application() -> redis.Redis:
        addresses, options = [(release.pods[name].host, 26379) for name in sentinels], release.options | APPLICATION
        return redis.Sentinel(addresses, sentinel_kwargs=options, **options).master_for("mymaster")

    for name in sentinels:
        release.admin(name).execute_command("SENTINEL", "DEBUG", "INFO-PERIOD", 200, "PUBLISH-PERIOD", 200)
    wait_until(lambda: is_settled("cache-0"))
    wait_until(lambda: application().set("shop:a", "kept"))
    wait_until(lambda: has_result("sum by (job) (max_over_time(up[5m])) == 5"))

    print("The master fails over before it stops, and returns as a replica.")
    release.pods.pop("cache-0").terminate()
    assert release.admin("cache-1").role()[0] == "master"
    release.reconcile()
    wait_until(lambda: is_settled("cache-1"))
    wait_until(lambda: has_result('ALERTS{alertname="RussetDown",alertstate="firing",instance="cache-0"}'))

    print("The roles survive a restart of everything, in which a sentinel loses its volume.")
    for pod in release.pods.values():
        pod.kill()
    release.pods[sentinels[0]].lose_volume()
    release.pods.clear()
    release.reconcile()
    wait_until(lambda: is_settled("cache-1"))
    wait_until(lambda: application().get("shop:a") == "kept")


def cluster() -> None:
    release = Release(tls=TLS, persistence={"enabled": False}, proxy={"enabled": True})

    def application() -> redis.RedisCluster:
        return redis.RedisCluster(release.pods["cache-0"].host, 6379, **release.options, **APPLICATION)

    def shards() -> list[list[str]]:
        """Waits until every master has a replica with its data, and no lost node is listed. Masters come first."""
        clients, found = {name: release.admin(name) for name in release.pods}, []
        names = {pod.ip: name for name, pod in release.pods.items()}

        def is_settled() -> bool:
            found.clear()
            for name, client in clients.items():
                info, state = client.info("replication"), client.cluster("INFO")
                assert (state["cluster_state"], int(state["cluster_known_nodes"])) == ("ok", len(clients))
                if info["role"] == "slave":
                    assert info["master_link_status"] == "up"
                    found.append([names[info["master_host"]], name])
            assert len({master for master, _ in found}) == len(clients) / 2
            return all(clients[master].dbsize() == clients[replica].dbsize() > 0 for master, replica in found)

        wait_until(is_settled)
        return found

    def key_count() -> int:
        return sum(release.admin(master).dbsize() for master, _ in shards())

    wait_until(lambda: application().mset_nonatomic(dict.fromkeys(KEYS, "kept")))

    print("Most masters lose their volumes at once.")
    release.destroy(*[master for master, _ in shards()[:2]])
    assert key_count() == len(KEYS)

    print("A new shard joins and receives keys.")
    release.upgrade(shards=4)
    assert key_count() == len(KEYS)

    print("The proxy port of every pod serves all keys.")
    for pod in release.pods.values():
        assert redis.Redis(pod.host, 6380, **release.options, **APPLICATION).mget(KEYS) == ["kept"] * len(KEYS)

    print("A shard that loses every copy restarts empty.")
    lost = shards()[0]
    lost_keys = release.admin(lost[0]).keys()
    release.destroy(*lost)
    wait_until(lambda: application().mset_nonatomic(dict.fromkeys(lost_keys, "new")))
    assert key_count() == len(KEYS)
    release.pods["cache-7"].terminate()


if __name__ == "__main__":
    set_up_machine(sys.argv[1])
    try:
        {"standalone": standalone, "sentinel": sentinel, "cluster": cluster}[sys.argv[2]]()
    except Exception:
        for log in sorted(WORK.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")
        raise
