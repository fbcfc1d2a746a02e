//! The manifests and the Helm chart fit the published schemas, and their commands form a cluster of real nodes.

// The nodes are only spoken to by scripts.

use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use crate::server::Server;
use crate::{environment, server};
use serde_json::{Value, json};

use crate::wait::wait_until;

fn kubernetes(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "deploy/kubernetes", name].iter().collect()
}

fn python() -> Command {
    Command::new(std::env::var("RUSSET_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned()))
}

fn stdout_of(command: &mut Command) -> String {
    let output = command.output().expect("the command runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}\n{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn private_dir(name: &str) -> PathBuf {
    let dir = PathBuf::from(format!("{}/deploy-{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id()));
    for mount in ["node", "secret"].iter() {
        std::fs::create_dir_all(dir.join(mount)).expect("a directory");
    }
    dir
}

/// The first resource of each kind in these files.
fn resources(files: &[PathBuf]) -> Value {
    let script = "import json, sys, yaml; \
        print(json.dumps({d['kind']: d for f in sys.argv[1:] for d in [*yaml.safe_load_all(open(f))][::-1] if d}))";
    serde_json::from_str(&stdout_of(python().args(["-c", script]).args(files))).expect("JSON")
}

/// Runs the Job's command and the probes against six local nodes. `dir` replaces /etc/russet.
fn run_job_and_probe(resources: &Value, dir: PathBuf, config: &str, secret: &str) {
    let relocate = |text: &str| text.replace("/etc/russet", &dir.display().to_string());
    std::fs::write(dir.join("node/russet.conf"), relocate(config)).expect("the configuration");
    std::fs::write(dir.join("secret/password.conf"), secret).expect("the secret");
    let options = [&relocate("/etc/russet/node/russet.conf"), "--bind", "127.0.0.1", "--repl-diskless-sync-delay", "0"];
    let http_ports = [(); 6].map(|()| server::free_port());
    let nodes = http_ports.map(|port| {
        let http = ["--http-bind", "127.0.0.1", "--http-port", &port.to_string()];
        Server::start(env!("CARGO_BIN_EXE_russet"), &[&options[..], &http].concat())
    });
    let command = |words: &Value| {
        assert_eq!(words[0], "russet");
        let (mut command, mut ports) = (Command::new(env!("CARGO_BIN_EXE_russet")), nodes.iter().map(Server::port));
        for word in words.as_array().expect("a command").iter().skip(1).map(|word| word.as_str().expect("a string")) {
            command.arg(if word.ends_with(":6379") {
                ports.next().expect("six pods").to_string()
            } else {
                relocate(word)
            });
        }
        command
    };
    let [job, pod] = ["Job", "StatefulSet"].map(|kind| &resources[kind]["spec"]["template"]["spec"]["containers"][0]);
    let passes = |probe: &str, port: &u16| {
        let target = &pod[probe]["httpGet"];
        let named = pod["ports"].as_array().and_then(|ports| ports.iter().find(|port| port["name"] == target["port"]));
        assert!(config.contains(&format!("http-port {}\n", named.expect("the probe's port")["containerPort"])));
        let request = format!("GET {} HTTP/1.0\r\n\r\n", target["path"].as_str().expect("a path"));
        let response = TcpStream::connect(("127.0.0.1", *port)).and_then(|mut stream| {
            stream.write_all(request.as_bytes())?;
            std::io::read_to_string(stream)
        });
        response.is_ok_and(|response| response.starts_with("HTTP/1.0 200"))
    };
    let await_probe = |probe: &str| {
        wait_until(&format!("the {probe} passes"), || http_ports.iter().all(|port| passes(probe, port)));
    };
    await_probe("livenessProbe");
    assert!(!passes("readinessProbe", &http_ports[0]));
    assert!(stdout_of(&mut command(&job["command"])).contains("3 shards, 6 nodes"));
    assert!(stdout_of(&mut command(&job["command"])).contains("already form a cluster"));
    await_probe("readinessProbe");
    std::fs::remove_dir_all(&dir).expect("the directory is removed");
}

#[test]
fn the_manifests_form_a_cluster() {
    let files = ["cluster.yaml", "create.yaml", "network-policy.yaml"].map(kubernetes);
    check_schemas(&files, 6);
    let config = std::fs::read_to_string(kubernetes("russet.conf")).expect("a file");
    let secret = "requirepass \"a password\"\nmasterauth \"a password\"\ncluster-bus-secret 0123456789abcdef\n";
    run_job_and_probe(&resources(&files), private_dir("manifests"), &config, secret);
}

pub(crate) fn has_tool(variable: &str) -> bool {
    let is_set = environment::text(variable).is_some_and(|path| !path.is_empty());
    if !is_set {
        environment::skip(&format!("{variable} is not set; scripts/test --extended installs this tool"));
    }
    is_set
}

fn helm(action: &str, values: &str) -> Command {
    let mut command = Command::new(environment::text("RUSSET_TEST_HELM").expect("Helm"));
    command.env("KUBECONFIG", "/dev/null").args(action.split(' ')).args(["deploy/helm/russet", "--set", values]);
    command
}

/// Runs a scenario of `chart/scenarios.py`.
fn operate_chart(scenario: &str) {
    if has_tool("RUSSET_TEST_HELM") && has_tool("RUSSET_TEST_PROMETHEUS") {
        run_in_namespaces("scenarios.py", scenario);
    }
}

/// Runs a scenario of a script in `chart`. Its network, mounts and processes end with its namespaces.
pub(crate) fn run_in_namespaces(script: &str, scenario: &str) {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
        command
    };
    if !unshare().args(["ip", "link"]).output().is_ok_and(|output| output.status.success()) {
        return environment::skip("network namespaces need root, unshare and ip");
    }
    let arguments = ["-B", &format!("tests/system/chart/{script}"), env!("CARGO_BIN_EXE_russet"), scenario];
    stdout_of(unshare().arg(python().get_program()).args(arguments));
}

#[test]
fn the_charts_single_server_keeps_its_data() {
    operate_chart("standalone");
}

#[test]
fn the_charts_sentinel_group_fails_over_alerts_and_restarts() {
    operate_chart("sentinel");
}

#[test]
fn the_charts_cluster_grows_and_replaces_lost_volumes() {
    operate_chart("cluster");
}

#[test]
fn the_charts_cluster_moves_slots_before_it_shrinks_or_refuses() {
    operate_chart("shrink");
}

#[test]
fn the_charts_cluster_spreads_its_masters_after_a_lost_volume() {
    operate_chart("spread");
}

#[test]
fn the_charts_backups_are_uploaded_once_and_restored_into_a_new_release() {
    if has_tool("RUSSET_TEST_S3_TOOLS") {
        operate_chart("object_storage");
    }
}

#[test]
fn the_charts_upload_needs_a_remote_and_a_secret_that_only_rclone_mounts() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let upload =
        "backup.enabled=true,backup.upload.enabled=true,backup.upload.remote=a:b,backup.upload.existingSecret=c";
    for invalid in ["remote=", "remote=bucket", r"remote=a\,secret_access_key=key:b", "existingSecret="] {
        let output = helm("template", &format!("{upload},backup.upload.{invalid}")).output().expect("helm runs");
        assert!(!output.status.success(), "{invalid}");
    }
    for values in ["backup.enabled=true", "backup.enabled=true,backup.upload=null"] {
        assert!(!stdout_of(&mut helm("template", values)).contains("initContainers"), "{values}");
    }
    let render = |values: &str| stdout_of(&mut helm("template --show-only templates/backup.yaml", values));
    let text = render(upload);
    assert_eq!(text.matches("mountPath: /etc/russet/rclone").count(), 1);
    assert_eq!(render(&format!("{upload},backup.upload.image=null")), text, "the default after --reuse-values");
    let dir = private_dir("upload");
    let files = [dir.join("backup.yaml")];
    std::fs::write(&files[0], text).expect("the rendered chart");
    check_schemas(&files, 3);
    std::fs::remove_dir_all(&dir).expect("the directory is removed");
}

#[test]
fn the_charts_relays_need_sentinels_and_live_without_a_master() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let refusal = |values: &str| String::from_utf8(helm("template", values).output().expect("helm runs").stderr);
    assert!(refusal("mode=sentinel,proxy.enabled=true").expect("text").contains("set relay.enabled"));
    assert!(refusal("relay.enabled=true").expect("text").contains("requires mode=sentinel"));
    for values in ["mode=sentinel", "mode=sentinel,relay=null"] {
        assert!(!stdout_of(&mut helm("template", values)).contains("-relay"), "{values}");
    }

    // The nulls are absent after `helm upgrade --reuse-values`.
    let values = "mode=sentinel,zones.enabled=true,relay.enabled=true,relay.replicas=null,relay.maxClients=null,\
                  relay.resources=null,relay.service=null";
    let dir = private_dir("relay");
    let files = [dir.join("relay.yaml")];
    let text = stdout_of(&mut helm("template --show-only templates/relay.yaml", values));
    std::fs::write(&files[0], text).expect("the rendered chart");
    check_schemas(&files, 4);
    let all = resources(&files);
    let deployment = &all["Deployment"]["spec"];
    assert_eq!(deployment["replicas"], 2);
    let selector = &deployment["selector"]["matchLabels"];
    assert_eq!(all["Service"]["spec"]["selector"], *selector);
    assert_eq!(all["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"], *selector);
    assert_eq!(all["NetworkPolicy"]["spec"]["podSelector"]["matchLabels"], *selector);
    // The last two ports are the tunnels of Linkerd and of Istio's ambient mode.
    let admitted = [6379, 4143, 15008].map(|port| json!({ "port": port, "protocol": "TCP" }));
    assert_eq!(all["NetworkPolicy"]["spec"]["ingress"], json!([{ "ports": admitted }]));
    let container = &deployment["template"]["spec"]["containers"][0];
    assert_eq!(container["livenessProbe"]["tcpSocket"]["port"], "relay");
    assert_eq!(container["readinessProbe"], Value::Null);
    std::fs::remove_dir_all(&dir).expect("the directory is removed");
}

#[test]
fn the_charts_invalidator_gets_a_valid_file_in_every_mode() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    assert!(!stdout_of(&mut helm("template", "invalidator=null")).contains("-invalidator"));
    assert!(!helm("template", "invalidator.enabled=true").output().expect("helm runs").status.success());
    let dir = private_dir("invalidator");
    let config = dir.join("invalidator.toml");
    let rules = "database = 'postgres://russet@db/shop'\n[[rule]]\ntable = 't'\nkeys = ['t:${id}']\npurge = ['t:']\n";
    std::fs::write(&config, rules).expect("a file");
    for (mode, address_count) in [("standalone", 1), ("sentinel", 3), ("cluster", 3)] {
        let values = format!("mode={mode},invalidator.enabled=true,invalidator.existingSecret=db");
        let mut render = helm("template --show-only templates/invalidator.yaml", &values);
        render.arg(format!("--set-file=invalidator.config={}", config.display()));
        let files = [dir.join("invalidator.yaml")];
        std::fs::write(&files[0], stdout_of(&mut render)).expect("the rendered chart");
        check_schemas(&files, 2);
        let all = resources(&files);
        let file = all["ConfigMap"]["data"]["invalidator.toml"].as_str().expect("text");
        let settings = russet_invalidator::Settings::parse(file).expect(file);
        assert_eq!((settings.cache.len(), settings.master_name.is_some()), (address_count, mode == "sentinel"));
    }
    std::fs::remove_dir_all(&dir).expect("the directory is removed");
}

#[test]
fn the_charts_service_monitor_needs_a_login_or_a_waiver() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let template = |values: &str| helm("template", &format!("serviceMonitor.enabled=true,{values}"));
    let waiver = "config=http-metrics-auth no";
    for values in ["serviceMonitor.existingSecret=null", &format!("mode=sentinel,{waiver}")] {
        let output = template(values).output().expect("helm runs");
        assert!(String::from_utf8_lossy(&output.stderr).contains("set serviceMonitor.existingSecret"), "{values}");
    }
    assert!(stdout_of(&mut template("serviceMonitor.existingSecret=login")).contains("basicAuth"));
    for values in [waiver, &format!("mode=sentinel,{waiver},sentinel.{waiver}")] {
        assert!(stdout_of(&mut template(values)).contains("kind: ServiceMonitor"), "{values}");
    }
}

#[test]
fn the_charts_cluster_is_placed_by_its_zones() {
    operate_chart("cluster_zones");
}

#[test]
fn the_charts_sentinel_group_reports_its_zones() {
    operate_chart("sentinel_zones");
}

#[test]
fn the_charts_zone_constraint_comes_beside_the_others() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let constraints = |values: &str| -> Vec<String> {
        let describe = |line: &str| {
            let constraint: Value = serde_json::from_str(line.trim_start_matches([' ', '-'])).expect("JSON");
            let pods = &constraint["labelSelector"]["matchLabels"]["app.kubernetes.io/name"];
            format!("{pods} {} {}", constraint["topologyKey"], constraint["whenUnsatisfiable"]).replace('"', "")
        };
        let text = stdout_of(&mut helm("template", values));
        assert!(!text.contains("rbac.authorization"), "{values}");
        text.lines().filter(|line| line.contains("topologyKey")).map(describe).collect()
    };
    let by_host = "russet kubernetes.io/hostname ScheduleAnyway";
    let by_zone = "russet topology.kubernetes.io/zone DoNotSchedule";
    assert_eq!(constraints("shards=3"), [by_host]);
    assert_eq!(constraints("zones=null"), [by_host]);
    assert_eq!(constraints("zones.enabled=true,zones.whenUnsatisfiable=null"), [by_host, by_zone]);
    let relaxed = constraints("zones.enabled=true,zones.whenUnsatisfiable=ScheduleAnyway");
    assert_eq!(relaxed, [by_host, "russet topology.kubernetes.io/zone ScheduleAnyway"]);

    let group = constraints("zones.enabled=true,mode=sentinel");
    assert_eq!(group[..2], [by_host, by_zone].map(|text| text.replace("russet", "russet-sentinel")));
    assert_eq!(group[2..], [by_host, by_zone]);

    let with_own = |key: &str| {
        let own = "topologySpreadConstraints[0]";
        constraints(&format!("zones.enabled=true,{own}.topologyKey={key},{own}.whenUnsatisfiable=DoNotSchedule"))
    };
    assert_eq!(with_own("rack"), ["russet rack DoNotSchedule", by_zone]);
    assert_eq!(with_own("topology.kubernetes.io/zone"), [by_zone], "Kubernetes refuses a duplicate");
}

#[test]
fn the_charts_servers_and_sentinels_are_confined_to_the_named_zones() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let affinities = |values: &str| -> Vec<Value> {
        let text = stdout_of(&mut helm("template", values));
        let lines = text.lines().filter_map(|line| line.trim_start().strip_prefix("affinity: "));
        lines.map(|line| serde_json::from_str(line).expect("JSON")).collect()
    };
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let requiring = |terms: Value| json!({ "nodeAffinity": { required: { "nodeSelectorTerms": terms } } });
    let in_zones = json!({ "key": "topology.kubernetes.io/zone", "operator": "In", "values": ["a", "b", "c"] });
    let confined = requiring(json!([{ "matchExpressions": [in_zones] }]));
    let group = "mode=sentinel,zones.enabled=true,zones.names={a,b,c}";
    assert_eq!(affinities(&format!("{group},sentinel.affinity=null")), [confined.clone(), confined.clone()]);
    for unconfined in ["zones.names=null", "zones.enabled=false"] {
        assert_eq!(affinities(&format!("{group},{unconfined}")), [json!({}), json!({})], "{unconfined}");
    }

    // Each of the user's terms is narrowed. The backup's volume may be in any zone, so its Job is not confined.
    let terms = format!("affinity.nodeAffinity.{required}.nodeSelectorTerms");
    let own = format!("{terms}[0].matchExpressions[0].key=disk,{terms}[1].matchFields[0].key=name");
    let disk = json!({ "key": "disk" });
    let name = json!({ "key": "name" });
    let job = requiring(json!([{ "matchExpressions": [disk] }, { "matchFields": [name] }]));
    let mut servers = requiring(json!([
        { "matchExpressions": [disk, in_zones] },
        { "matchExpressions": [in_zones], "matchFields": [name] },
    ]));
    servers["podAntiAffinity"] = json!({ "other": "kept" });
    let values = format!("{group},{own},affinity.podAntiAffinity.other=kept,backup.enabled=true");
    assert_eq!(affinities(&values), [confined, servers, job]);
}

#[test]
fn the_charts_notes_name_the_value_for_zones() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let notes = |values: &str| {
        let text = stdout_of(&mut helm("install --dry-run=client russet", values));
        text.split_once("\nNOTES:").expect("the notes").1.to_owned()
    };
    assert!(notes("shards=3").contains("zones.enabled is false"));
    assert!(!notes("mode=standalone").contains("zone"));
    assert!(!notes("zones.enabled=true").contains("WARNING"));
    assert!(notes("zones.enabled=true,shards=4").contains("WARNING: Four shards"));
    assert!(notes("zones.enabled=true,replicasPerShard=0").contains("WARNING: Without replicas"));
}

#[test]
fn the_charts_notes_warn_of_an_upload_without_backups() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let warning = "WARNING: backup.upload.enabled has no effect";
    let warns = |values: &str| stdout_of(&mut helm("install --dry-run=client russet", values)).contains(warning);
    let upload = "backup.upload.enabled=true,backup.upload.remote=a:b,backup.upload.existingSecret=c";
    assert!(warns(upload));
    assert!(!warns(&format!("{upload},backup.enabled=true")));
    assert!(!warns("backup=null"));
    assert!(!warns("backup.upload=null"));
}

#[test]
fn the_charts_notes_warn_of_a_cronjob_that_the_backup_alerts_miss() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let notes = |release: &str, values: &str| {
        let text = stdout_of(&mut helm(&format!("install --dry-run=client {release}"), values));
        text.split_once("\nNOTES:").expect("the notes").1.to_owned()
    };
    let pattern = ".*russet.*-backup";
    assert!(include_str!("../../deploy/monitoring/backup-alerts.yaml").contains(&format!("cronjob=~\"{pattern}\"")));
    for (release, values, cronjob) in [
        ("cache", "fullnameOverride=cache", "cache-backup"),
        ("cache", "nameOverride=kv", "cache-kv-backup"),
        ("a-long-release-name-for-shop-cache-prod", "shards=3", "a-long-release-name-for-shop-cache-prod-ae182-backup"),
    ] {
        let text = notes(release, &format!("backup.enabled=true,{values}"));
        assert!(text.contains(&format!("replace every {pattern} with ({pattern}|{cronjob})")), "{text}");
    }
    assert!(!notes("cache", "backup.enabled=true").contains("WARNING"));
    assert!(!notes("cache", "fullnameOverride=cache").contains("WARNING"));
}

#[test]
fn the_helm_chart_is_valid_and_its_job_forms_a_cluster() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    assert_eq!(stdout_of(&mut helm("template", "enabled=false,proxy.enabled=true")).trim(), "");
    for invalid in [
        "shards=2",
        "mode=ring",
        "backup.keep=0",
        "auth.users.app.rules=+get",
        "mode=sentinel,proxy.enabled=true",
        "proxy.service.type=Open",
        "mode=standalone,zones.enabled=true",
        "zones.whenUnsatisfiable=Never",
        "zones.names=a",
    ] {
        assert!(!helm("template", invalid).output().expect("helm runs").status.success(), "{invalid}");
    }
    let dir = private_dir("helm");
    let variants = [
        "tls.existingSecret=tls,auth.existingSecret=own,shards=5,persistence.storageClass=fast,podAnnotations.a=b,\
         zones.enabled=true,zones.names={a,b,c}",
        "mode=sentinel,auth.users.a.password=b,auth.users.a.rules=+get,commonAnnotations.a=b,priorityClassName=high",
        "mode=standalone,persistence.enabled=false,extraEnv[0].name=A,readinessProbe.periodSeconds=1,backup.enabled=true",
        // The nulls are absent after `helm upgrade --reuse-values`.
        "autoJoin=false,auth.password=a \"quoted\" password,config=timeout 100,commonLabels.a=b,podLabels.c=d,\
         enabled=null,mode=null,persistence.enabled=null,sentinel=null,service=null,serviceMonitor=null,proxy=null,\
         backup=null,shrink=null,serviceMesh=null,spreadMasters=null,failbackWindowSeconds=null",
    ];
    let files = [0, 1, 2, 3].map(|index| dir.join(format!("{index}.yaml")));
    for (values, file) in variants.into_iter().zip(&files) {
        stdout_of(&mut helm("lint --strict", values));
        std::fs::write(file, stdout_of(&mut helm("template", values))).expect("the rendered chart");
    }
    check_schemas(&files, 8 + 11 + 8 + 10);
    let all = resources(&files[3..]);
    let immutable = &all["StatefulSet"]["spec"];
    let selector = json!({ "app.kubernetes.io/name": "russet", "app.kubernetes.io/instance": "release-name" });
    assert_eq!(immutable["selector"]["matchLabels"], selector);
    assert_eq!(immutable["serviceName"], "release-name-russet-nodes");
    assert_eq!(immutable["volumeClaimTemplates"][0]["metadata"], json!({ "name": "data" }));
    let [config, secret] = [&all["ConfigMap"]["data"]["russet.conf"], &all["Secret"]["stringData"]["password.conf"]];
    run_job_and_probe(&all, dir, config.as_str().expect("a file"), secret.as_str().expect("a file"));
}

/// Argo CD renders the chart with `helm template`.
#[test]
fn the_charts_job_is_renamed_only_when_it_changes() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let name = |values: &str| {
        let text = stdout_of(&mut helm("template", &format!("autoJoin=false,{values}")));
        text.lines().find(|line| line.contains("-create-")).expect("the Job's name").to_owned()
    };
    assert_ne!(name("image.tag=a"), name("image.tag=b"));
    assert_eq!(name("image.tag=a"), name("image.tag=a,maxmemory=1gb"));
}

#[test]
fn the_charts_switches_for_meshes_shrinking_and_spreading_take_effect() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let renders = |values: &str, text: &str| stdout_of(&mut helm("template", values)).contains(text);
    assert!(renders("serviceMesh.enabled=true", " cluster-fail-on-refused no\n"));
    assert!(!renders("shards=3", "cluster-fail-on-refused"));
    assert!(renders("shrink.allowEviction=true", "- --allow-eviction\n"));
    assert!(!renders("shards=3", "--allow-eviction"));
    assert!(!renders("shrink.enabled=false", "helm.sh/hook"));
    assert!(renders("spreadMasters=null", "SPREAD_MASTERS: \"true\"\n"));
    assert!(renders("spreadMasters=false", "SPREAD_MASTERS: \"false\"\n"));
}

#[test]
fn the_chart_widens_the_failback_window_through_the_environment() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let render = |values: &str| stdout_of(&mut helm("template", values));
    for values in ["shards=3", "failbackWindowSeconds=null"] {
        let text = render(values);
        assert!(text.contains("RUSSET_CLUSTER_FAILBACK_WINDOW, value: \"300000\""), "{values}");
        assert!(!text.contains("cluster-failback-window"), "{values}");
    }
    for values in ["failbackWindowSeconds=0", "mode=standalone"] {
        assert!(!render(values).contains("RUSSET_CLUSTER_FAILBACK_WINDOW"), "{values}");
    }
}

#[test]
fn the_charts_readiness_probes_pause_the_rolling_restart_of_a_sentinel_group() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let count = |values: &str, text: &str| stdout_of(&mut helm("template", values)).matches(text).count();
    assert_eq!(count("mode=sentinel", "initialDelaySeconds: 10\n"), 2, "the servers and the sentinels");
    for (values, threshold) in [
        ("readinessProbe=null", 3),
        ("readinessProbe.periodSeconds=3", 5),
        ("readinessProbe.periodSeconds=30", 2),
        ("readinessProbe.successThreshold=1", 1),
    ] {
        let line = format!("successThreshold: {threshold}\n");
        assert_eq!(count(&format!("mode=sentinel,{values}"), &line), 2, "{values}");
    }
    for values in ["mode=cluster", "mode=standalone"] {
        assert_eq!(count(values, "successThreshold"), 0, "{values}");
        assert_eq!(count(values, "initialDelaySeconds"), 0, "{values}");
    }
}

/// The procedure in docs/operations/kubernetes.md for tools that do not run hooks first.
#[test]
fn the_charts_shrinking_job_renders_apart_from_the_other_resources() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let job = stdout_of(&mut helm("template --show-only templates/shrink-job.yaml", "shards=4"));
    assert_eq!(job.matches("\nkind: ").count(), 1, "{job}");
    assert!(job.contains("name: WANTED_PODS, value: \"8\""), "{job}");
    let others = stdout_of(&mut helm("template --no-hooks", "shards=4"));
    assert!(others.contains("\nkind: StatefulSet\n"), "{others}");
    assert!(!others.contains("\nkind: Job\n"), "{others}");
}

#[test]
fn the_charts_values_for_openshift_leave_no_fixed_user_or_group() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let openshift = "podSecurityContext.runAsNonRoot=true,podSecurityContext.seccompProfile.type=RuntimeDefault";
    for values in ["autoJoin=false", "mode=sentinel", "mode=standalone"] {
        let text = stdout_of(&mut helm("template", &format!("{openshift},{values}")));
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert!(!text.contains(field), "{values}: {field}");
        }
    }
}

#[test]
fn the_chart_accepts_common_conventions_for_values() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    let renders = |values: &str, text: &str| stdout_of(&mut helm("template", values)).contains(text);
    assert!(renders("image.repository=r@sha256:1,image.tag=", "image: \"r@sha256:1\"\n"));
    assert!(renders("persistence.storageClass=-", "storageClassName: \"\"\n"));
    assert!(renders("podLabels.a=b,podAnnotations=null", "labels: {\"a\":\"b\"}\n"), "the Job's pod");
}

#[test]
fn the_charts_proxy_service_reaches_the_configured_port() {
    if !has_tool("RUSSET_TEST_HELM") {
        return;
    }
    assert!(!stdout_of(&mut helm("template", "shards=3")).contains("proxy"));
    let dir = private_dir("proxy");
    let files = [dir.join("chart.yaml")];
    for (values, lines, type_) in [
        (
            "proxy.service=null,proxy.splitTransactions=true",
            "\nproxy-port 6380\nproxy-split-transactions yes\n",
            "ClusterIP",
        ),
        ("proxy.service.type=LoadBalancer,tls.existingSecret=tls", "\ntls-proxy-port 6380\n", "LoadBalancer"),
    ] {
        let text = stdout_of(&mut helm("template", &format!("proxy.enabled=true,{values}")));
        let service =
            text.split("\n---").find(|part| part.contains("name: release-name-russet-proxy\n")).expect("a Service");
        assert!(service.contains(&format!("type: {type_}\n")) && service.contains("targetPort: proxy"), "{service}");
        std::fs::write(&files[0], &text).expect("the rendered chart");
        check_schemas(&files, 10);
        let all = resources(&files);
        assert!(
            all["ConfigMap"]["data"]["russet.conf"].as_str().is_some_and(|config| config.contains(lines)),
            "{text}"
        );
        let ports = &all["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["ports"];
        assert_eq!(ports[2], json!({ "name": "proxy", "containerPort": 6380 }));
        assert_eq!(all["NetworkPolicy"]["spec"]["ingress"][1]["ports"][1]["port"], 6380);
    }
    std::fs::remove_dir_all(&dir).expect("the directory is removed");
}

fn check_schemas(files: &[PathBuf], resource_count: usize) {
    let mut command = python();
    command.args(["-c", "import kubernetes_validate.__main__ as cli; raise SystemExit(cli.main())", "--strict"]);
    let said = stdout_of(command.args(files));
    assert_eq!(said.matches(" passed for resource ").count(), resource_count, "{said}");
}

#[test]
fn a_sentinel_of_the_chart_finds_the_password_after_a_byte_order_mark() {
    let dir = private_dir("sentinel");
    let script = include_str!("../../deploy/helm/russet/files/start-sentinel");
    let script = script.replace("/etc/russet/", "").replace("/data/", "").replace("exec russet --sentinel", "cat");
    for (name, content) in [
        ("sentinel.conf", "sentinel monitor cache 10.0.0.1 6379 2\n"),
        ("node/sentinel.conf", ""),
        ("secret/password.conf", "\u{feff}masterauth secret\r\nrequirepass secret\r\n"),
    ] {
        std::fs::write(dir.join(name), content).expect("a file");
    }
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(&dir).envs([
        ("POD_HOST", "pod"),
        ("MASTER_NAME", "cache"),
        ("QUORUM", "2"),
    ]);
    let config = stdout_of(&mut shell);
    assert!(config.contains("sentinel auth-pass cache secret"), "{config}");
}
