"""Operates the Helm chart through one scenario: scenarios.py PROGRAM SCENARIO. deploy.rs runs it."""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis

from kubelet import WORK, find, machines, publish, set_up_machine
from monitoring import MONITOR_USER, SERVICE_MONITOR, has_result, start_prometheus
from object_storage import create_job, failed_container, local_backups, object_storage
from release import APPLICATION, HookError, Release, wait_until
from zones import cluster_zones, sentinel_zones

TLS = {"existingSecret": "tls"}
KEYS = [f"shop:{number}" for number in range(50)]


def restart_as_if_restored(release: Release, file: str) -> None:
    """Kills all pods, and makes their files look like those of another namespace."""
    for pod in release.pods.values():
        pod.kill()
    for path in WORK.glob(f"claims/*/{file}"):
        path.write_text(path.read_text().replace(".default.svc", ".original.svc"))
    release.pods.clear()
    release.reconcile()


def back_up_and_restore(release: Release, endpoint: str) -> None:
    """Runs the CronJob twice, deletes all keys, and restores them. The Service leads to the pod `endpoint`."""
    release.upgrade(backup={"enabled": True, "keep": 1})
    publish("cache.default.svc", release.pods[endpoint].ip)
    for _ in range(2):
        job = create_job(release)
        assert failed_container(release, job) is None
    (backup,) = local_backups()
    assert failed_container(release, job) is None
    assert local_backups() == [backup], "a retry repeated the backup"
    masters = [client for client in map(release.admin, release.pods) if client.role()[0] == "master"]
    keys = [set(master.keys()) for master in masters]
    assert all(keys)
    for master in masters:
        master.flushall()
    assert failed_container(release, create_job(release, RESTORE=backup, RESTORE_FROM="offsite:backups")) == "backup"
    assert failed_container(release, create_job(release, RESTORE=backup)) is None
    assert [set(master.keys()) for master in masters] == keys


def standalone() -> None:
    release = Release(mode="standalone")
    client = redis.Redis(release.pods["cache-0"].host, **APPLICATION)
    client.set("shop:a", "kept")
    assert "no permissions" in release.admin("cache-0").acl_dryrun("shop", "GET", "other")
    release.pods.pop("cache-0").terminate()
    release.reconcile()
    assert release.admin("cache-0").get("shop:a") == "kept"
    back_up_and_restore(release, "cache-0")


def sentinel() -> None:
    # On a loaded machine, the default would start failovers that the scenario does not expect.
    patient = {"downAfterMilliseconds": 60_000}
    release = Release(MONITOR_USER, mode="sentinel", sentinel=patient, tls=TLS, serviceMonitor=SERVICE_MONITOR)
    start_prometheus(release)
    sentinels = [f"cache-sentinel-{ordinal}" for ordinal in range(3)]

    def is_settled(master: str) -> bool:
        views = [release.admin(name).sentinel_master("mymaster") for name in sentinels]
        expected = {"ip": release.pods[master].host, "num-slaves": 1, "num-other-sentinels": 2}
        return all(expected.items() <= view.items() for view in views)

    def application() -> redis.Redis:
        addresses, options = [(release.pods[name].host, 26379) for name in sentinels], release.options | APPLICATION
        return redis.Sentinel(addresses, sentinel_kwargs=options, **options).master_for("mymaster")

    def kill_replica_behind_master() -> None:
        """A crashed master whose file is behind that of its replica would rightly be replaced."""
        release.pods.pop("cache-0").kill()
        pipeline = release.admin("cache-1").pipeline(transaction=False)
        _, synced = pipeline.incr("shop:crashes").execute_command("WAITAOF", 1, 0, 0).execute()
        assert synced == [1, 0]

    for name in sentinels:
        release.admin(name).execute_command("SENTINEL", "DEBUG", "INFO-PERIOD", 200, "PUBLISH-PERIOD", 200)
    wait_until(lambda: is_settled("cache-0"))
    wait_until(lambda: application().set("shop:a", "kept"))
    wait_until(lambda: has_result("sum by (job) (max_over_time(up[5m])) == 5"))

    print("Relays are added without a restart of the other pods.")
    release.upgrade(relay={"enabled": True, "replicas": 1})

    def plain_application() -> redis.Redis:
        publish("cache-relay.default.svc", release.pods["cache-relay-0"].ip)
        return redis.Redis("cache-relay.default.svc", 6379, **release.options, **APPLICATION)

    assert plain_application().get("shop:a") == "kept"

    print("The master fails over before it stops, and returns as a replica.")
    release.pods.pop("cache-0").terminate()
    assert release.admin("cache-1").role()[0] == "master"
    wait_until(lambda: plain_application().set("shop:b", "relayed"))
    assert release.admin("cache-1").get("shop:b") == "relayed"
    release.pods.pop("cache-relay-0").terminate()
    release.upgrade(relay={"enabled": False})
    wait_until(lambda: is_settled("cache-1"))
    wait_until(lambda: has_result('ALERTS{alertname="RussetDown",alertstate="firing",instance="cache-0"}'))

    print("A backup and a restore find the current master.")
    back_up_and_restore(release, sentinels[0])

    print("The roles survive a restart of everything, in which a sentinel loses its volume.")
    kill_replica_behind_master()
    for pod in release.pods.values():
        pod.kill()
    release.pods[sentinels[0]].lose_volume()
    release.pods.clear()
    release.reconcile()
    wait_until(lambda: is_settled("cache-1"))
    wait_until(lambda: application().get("shop:a") == "kept")

    print("Volumes from another namespace form a group of their own, with the same master.")
    kill_replica_behind_master()
    restart_as_if_restored(release, "sentinel.conf")
    assert [release.admin(name).sentinel_master("mymaster")["ip"] for name in sentinels] == [
        release.pods["cache-1"].host
    ] * 3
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

    print("The CronJob's backup can be restored.")
    assert key_count() == len(KEYS)
    back_up_and_restore(release, "cache-0")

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


def shrink() -> None:
    # The first four pods become masters, so the last two belong to different shards.
    release = Release(shards=4, persistence={"enabled": False})

    def application() -> redis.RedisCluster:
        return redis.RedisCluster(release.pods["cache-0"].host, 6379, **release.options, **APPLICATION)

    def replica_counts() -> list[int]:
        infos = [release.admin(name).info("replication") for name in release.pods]
        return [info["connected_slaves"] for info in infos if info["role"] == "master"]

    def assert_shape(expected: list[int]) -> None:
        wait_until(lambda: replica_counts() == expected)
        assert int(release.admin("cache-0").cluster("INFO")["cluster_known_nodes"]) == len(release.pods)
        assert application().mget_nonatomic(KEYS) == [value] * len(KEYS)

    def refusal(**values: object) -> str:
        try:
            release.upgrade(**values)
        except HookError as error:
            return str(error)
        raise AssertionError("the upgrade was not refused")

    def set_maxmemory(size: str) -> None:
        for name in release.pods:
            release.admin(name).config_set("maxmemory", size)

    def promote(name: str) -> None:
        if release.admin(name).role()[0] != "master":
            release.admin(name).execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: release.admin(name).role()[0] == "master")

    value = "x" * 100_000
    wait_until(lambda: application().mset_nonatomic(dict.fromkeys(KEYS, value)))
    assert_shape([1] * 4)

    print("No pod is deleted if the keys do not fit, or if shards would have to be added.")
    set_maxmemory("1mb")
    assert "maxmemory" in refusal(shards=3)
    set_maxmemory("1gb")
    assert "separately" in refusal(shards=5, replicasPerShard=0)
    assert_shape([1] * 4)

    print("A shard is removed, although a master that stays runs in the last pod.")
    promote("cache-7")
    release.upgrade(shards=3)
    assert_shape([1] * 3)

    print("An unfinished scale-up is completed before it is reverted.")
    lock = release.admin("cache-0").pubsub()
    lock.subscribe("russet:pod-joining")
    release.upgrade(shards=4, waits=False)
    wait_until(lambda: all(release.admin(f"cache-{ordinal}").pubsub_channels("*-waiting") for ordinal in (6, 7)))
    with ThreadPoolExecutor() as executor:
        rollback = executor.submit(release.upgrade, shards=3)
        wait_until(lambda: "the new pods have joined" in (WORK / "cache-shrink-shrink.log").read_text())
        lock.close()
        rollback.result()
    assert_shape([1] * 3)

    print("The replicas are removed, although the installed release does not count them, as after `kubectl scale`.")
    promote("cache-5")
    find(release.resources, "ConfigMap", "cache-topology")["data"]["REPLICAS"] = "0"
    release.upgrade(replicasPerShard=0)
    assert_shape([0] * 3)


def spread() -> None:
    machines.update({f"cache-{ordinal}": f"machine-{ordinal % 3}" for ordinal in range(6)})
    release = Release()

    def masters() -> list[str]:
        return [name for name in release.pods if release.admin(name).role()[0] == "master"]

    def is_spread() -> bool:
        return sorted(machines[name] for name in masters()) == ["machine-0", "machine-1", "machine-2"]

    assert is_spread()

    print("A master that lost its volume gets no failback, but its machine gets a master again.")
    release.destroy(masters()[0])
    wait_until(is_spread)

    print("Volumes from another namespace form a cluster.")
    restart_as_if_restored(release, "nodes.conf")
    wait_until(lambda: all("original" not in str(release.admin(name).cluster("SLOTS")) for name in release.pods))
    assert len(masters()) == 3


SCENARIOS = standalone, sentinel, cluster, shrink, spread, object_storage, cluster_zones, sentinel_zones

if __name__ == "__main__":
    set_up_machine(sys.argv[1])
    try:
        {scenario.__name__: scenario for scenario in SCENARIOS}[sys.argv[2]]()
    except Exception:
        for log in sorted(WORK.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")
        raise
