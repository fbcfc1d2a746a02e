//! `russet cli`, and URLs.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::harness::{Lab, RUSSET, expect, wait_until};

fn server(options: &str) -> Lab {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, &format!("--cluster-enabled no {options}"));
    lab.ok("ping @0 --live --wait 60");
    lab
}

fn input(lab: &Lab, text: &str) -> File {
    let path = lab.dir.join("input");
    fs::write(&path, text).and_then(|()| File::open(&path)).expect("a file")
}

#[test]
fn the_output_equals_that_of_redis_cli() {
    const COMMANDS: &str = r#"FLUSHALL
        SET k "a\"b'\\\n\t\a\x01"
        GET k
        MGET k missing

        HSET h a 1 b 2
        HGETALL h
        HGETALL missing
        SADD s 1 2
        SMEMBERS s
        SMEMBERS missing
        ZADD z 1.5 a
        ZRANGE z 0 -1 WITHSCORES
        INCR h
        EVAL "return {1,2,3,4,5,6,7,8,{},{1,{'a','b'}},true}" 0
        DEBUG PROTOCOL true
        INFO cluster
    "#;
    let lab = server("");
    for options in [
        "",
        "-3 -d ;",
        "--no-raw",
        "-3 --no-raw",
        "--csv",
        "-3 --csv",
        "--json",
        "-n 2 -x -r 2 ECHO",
        "--scan --pattern h*",
    ] {
        let options = format!("-h 127.0.0.1 -p @0 {options}");
        let expected = expect(Command::new("redis-cli").args(lab.words(&options)).stdin(input(&lab, COMMANDS)), 0, "");
        // After a slow command, redis-cli prints its duration.
        let expected: String = expected.split_inclusive('\n').filter(|line| !line.ends_with("s)\n")).collect();
        assert_eq!(
            expect(lab.tool(&options).arg0("redis-cli").stdin(input(&lab, COMMANDS)), 0, ""),
            expected,
            "{options}"
        );
    }
    expect(
        lab.tool("cli @0 --pipe").stdin(input(&lab, &("INCR n\n".repeat(20_000) + "INCR h"))),
        1,
        "errors: 1, replies: 20001",
    );
    input(&lab, "return {KEYS[1], ARGV[1]}");
    assert_eq!(lab.ok("cli @0 --eval input key , -a"), "key\n-a\n");
    lab.fails("cli @0 -e INCR h", "WRONGTYPE");
    lab.fails("cli --hotkeys", "--hotkeys is not supported");
    assert_eq!(lab.ok("cli @0 SHUTDOWN NOSAVE"), "");
}

#[test]
fn redirects_are_followed_except_in_a_transaction() {
    let lab = Lab::cluster(2, 0, "");
    assert_eq!(lab.ok("cli @0 SET foo 1"), "OK\n");
    expect(lab.tool("-p @0 GET foo").arg0("redis-cli"), 0, "MOVED");
    expect(lab.tool("cli @0").stdin(input(&lab, "MULTI\nINCR foo\nEXEC")), 0, "EXECABORT");
    assert_eq!(expect(lab.tool("-c -p @0 GET foo").arg0("redis-cli"), 0, ""), "1\n");
    let script = input(&lab, "GET foo\nMULTI\nINCR foo\nEXEC\nCONFIG GET port");
    let output = expect(lab.tool("cli @0").stdin(script), 0, "Returned to");
    assert_eq!(output, format!("1\nOK\nQUEUED\n2\nport\n{}\n", lab.port(0)));
    expect(lab.tool("cli @0").stdin(input(&lab, "GET foo\nMULTI\nFLUSHALL\nEXEC")), 1, "FLUSHALL is meant for");
    let [first, second] = [0, 1].map(|node| lab.call::<String>(node, "CLUSTER MYID"));
    lab.call::<()>(0, &format!("CLUSTER SETSLOT 12182 IMPORTING {second}"));
    lab.call::<()>(1, &format!("CLUSTER SETSLOT 12182 MIGRATING {first}"));
    assert_eq!(lab.ok("cli @0 SET {foo}new 1"), "OK\n");

    let deep = "local t = {'core'} for i = 1, 5000 do t = {t} end return t";
    for line in ["cli @0 --no-raw", "cluster call @0", "cluster call @0 --json"] {
        expect(lab.tool(line).args(["EVAL", deep, "0"]), 0, "core");
    }
    assert!(lab.ok("cluster call @0 HELLO 3").contains("proto"));
}

#[test]
fn urls_supply_credentials_that_are_never_printed() {
    let lab = server("--requirepass hunter2/");
    for (line, code, text) in [
        ("ping redis://:hunter2%2F@localhost:@0", 0, "PONG"),
        ("cli redis://default:hunter2/@localhost:@0/3 CLIENT INFO", 0, "db=3"),
        ("cluster backup redis://:hunter2/@localhost:@0 backup", 0, "Saved"),
        ("cluster restore redis://:hunter2/@localhost:@0/3 backup --flush", 1, "remove /3"),
        ("ping redis://:hunter2@localhost:@0", 1, "WRONGPASS"),
        ("ping rediss://:hunter2@localhost:@0 --timeout 1", 1, "TLS"),
        ("ping redis://:hunter2@localhost:x", 2, "invalid value"),
        ("ping redis://localhost:@0?password=hunter2/&timeout=5", 0, "PONG"),
        ("ping redis://localhost:x?password=a@hunter2", 2, "invalid value"),
        ("ping @0 redis://:hunter2@localhost:@0", 2, "unexpected"),
        ("cli -p @0 redis://:hunter2@localhost:@0", 1, "first argument"),
        ("pnig redis://:hunter2@localhost:@0", 1, "russet ping"),
    ] {
        let output = lab.tool(line).output().expect("the tool runs");
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(
            output.status.code() == Some(code) && printed.contains(text) && !printed.contains("hunter2"),
            "{line}: {printed}"
        );
    }
}

#[test]
fn the_prompt_has_completion_help_and_a_history_without_passwords() {
    let lab = server("--requirepass hunter2");
    let mut terminal = Command::new("python3");
    terminal.args(["-c", include_str!("prompt.py"), RUSSET]).args(lab.words("cli @0 --askpass"));
    expect(terminal.env("RUSSET_HISTORY", lab.dir.join("history")).env("TERM", "xterm"), 0, "");
    let history = fs::read_to_string(lab.dir.join("history")).expect("a history");
    assert!(history.contains("hincrbyfloat h") && !history.contains("hunter2"), "{history}");
    assert_eq!(lab.dir.join("history").metadata().expect("a history").mode() & 0o007, 0);
}

#[test]
fn reports_show_the_largest_keys_the_load_and_the_latency() {
    let lab = server("");
    for line in ["RPUSH long a b c", &format!("RPUSH heavy {}", "x".repeat(1000)), "SET text ab", "JSON.SET json $ 1"] {
        lab.call::<()>(0, line);
    }
    let lengths = lab.json("cli @0 --bigkeys --count 1");
    assert!(lengths["list"]["largest_key"] == "long" && lengths["list"]["total"] == 4, "{lengths}");
    assert_eq!(lengths["ReJSON-RL"]["unit"], "bytes");
    assert!(lab.ok("cli @0 --memkeys").contains("\"heavy\""));
    assert!(!lab.ok("cli @0 --memkeys --pattern l*").contains("heavy"));
    let stat = lab.ok("cli @0 --stat -r 2 -i 0");
    assert!(stat.lines().nth(2).is_some_and(|line| line.starts_with("4 ") && line.contains("(+1)")), "{stat}");
    assert_eq!(lab.json("cli @0 --latency -i 0")["count"], 1);
}

#[test]
fn a_certificate_from_a_system_ca_must_name_the_host() {
    let mut lab = Lab::new();
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    for (name, pem) in
        [("crt", identity.cert.pem()), ("key", identity.signing_key.serialize_pem()), ("other", other.cert.pem())]
    {
        fs::write(lab.dir.join(name), pem).expect("a file");
    }
    lab.start(
        0,
        RUSSET,
        "--cluster-enabled no --tls-port @1 --tls-cert-file ../crt --tls-key-file ../key --tls-auth-clients no",
    );
    lab.ok("ping @1 --cacert crt --wait 60");
    for (line, bundle, code, text) in [
        ("ping rediss://localhost:@1", "crt", 0, "PONG"),
        ("cli -h localhost -p @1 --tls PING", "crt", 0, "PONG"),
        ("ping @1 --sni localhost", "crt", 0, "PONG"),
        ("ping @1 --peer-name localhost", "crt", 0, "PONG"),
        ("ping @1 --tls", "crt", 1, "not valid for name"),
        ("ping localhost:@1 --sni other", "crt", 1, "not valid for name"),
        ("ping rediss://localhost:@1", "other", 1, "invalid peer certificate"),
    ] {
        expect(lab.tool(line).env("SSL_CERT_FILE", bundle), code, text);
    }
    assert!(first_request(&lab, "ping localhost:{port} --cacert crt").contains("localhost"));
    assert!(first_request(&lab, "ping {port} --cacert crt --sni shop").contains("shop"));
}

/// Starts a server whose TLS port is `node + 6`, with a self-signed certificate in `{node}.crt`.
fn start_with_certificate(lab: &mut Lab, node: u16, params: &rcgen::CertificateParams) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("a certificate");
    fs::write(lab.dir.join(format!("{node}.crt")), certificate.pem()).expect("a file");
    fs::write(lab.dir.join(format!("{node}.key")), key.serialize_pem()).expect("a file");
    let files = format!("--tls-cert-file ../{node}.crt --tls-key-file ../{node}.key --tls-auth-clients no");
    lab.start(node, RUSSET, &format!("--cluster-enabled no --tls-port @{} {files}", node + 6));
    lab.ok(&format!("ping @{node} --wait 60"));
}

#[test]
fn no_tool_sends_its_password_to_a_server_with_another_name() {
    let mut lab = Lab::new();
    start_with_certificate(&mut lab, 0, &rcgen::CertificateParams::new(["other.example".to_owned()]).expect("a name"));
    let config = format!("bind localhost\nport 0\ntls-port {}\ntls-ca-cert-file 0.crt\nrequirepass pw", lab.port(6));
    fs::write(lab.dir.join("tool.conf"), config).expect("a file");
    for (line, code) in [
        ("ping localhost:@6", 1),
        ("ping rediss://localhost:@6", 1),
        ("ping @6 --sni localhost", 1),
        ("cli -h localhost -p @6", 1),
        ("check localhost:@6", 3),
        ("cluster status localhost:@6", 1),
        ("estimate localhost:@6", 1),
        ("migrate localhost:@6 @6 --dry-run", 1),
        ("migrate --copy localhost:@6 localhost:@6 --dry-run --wait 0", 1),
    ] {
        expect(&mut lab.tool(&format!("{line} --cacert 0.crt -a pw")), code, "pass that name with --peer-name");
    }
    lab.fails("ping --config tool.conf", "only valid for DnsName(\"other.example\")");
    assert!(!lab.call::<String>(0, "INFO commandstats").contains("cmdstat_auth"));

    for line in ["ping @6", "ping localhost:@6 --peer-name other.example", "ping localhost:@6 --sni other.example"] {
        lab.ok(&format!("{line} --cacert 0.crt"));
    }
}

#[test]
fn the_option_tls_covers_both_sides_of_a_copy() {
    let mut lab = Lab::new();
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let mut bundle = String::new();
    for node in 0..2 {
        start_with_certificate(&mut lab, node, &params);
        bundle += &fs::read_to_string(lab.dir.join(format!("{node}.crt"))).expect("a certificate");
    }
    fs::write(lab.dir.join("bundle"), bundle).expect("a file");
    let copy = "migrate --copy --dry-run --wait 0 --cacert bundle rediss://localhost:@6";
    lab.ok(&format!("{copy} @7 --tls"));
    lab.ok(&format!("{copy} @1"));
}

#[test]
fn a_private_certificate_may_have_the_hostname_as_its_common_name() {
    let mut lab = Lab::new();
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "localhost");
    start_with_certificate(&mut lab, 0, &params);
    lab.ok("ping localhost:@6 --cacert 0.crt");
    lab.fails("ping localhost:@6 --cacert 0.crt --sni other", "--peer-name");
}

#[test]
fn each_node_may_have_a_certificate_for_its_announced_hostname() {
    let (mut lab, mut bundle) = (Lab::new(), String::new());
    for (node, name) in ["localhost", "other.invalid"].into_iter().enumerate() {
        let identity = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
        fs::write(lab.dir.join(format!("crt{node}")), identity.cert.pem()).expect("a file");
        fs::write(lab.dir.join(format!("key{node}")), identity.signing_key.serialize_pem()).expect("a file");
        bundle += &identity.cert.pem();
    }
    fs::write(lab.dir.join("bundle"), bundle).expect("a file");
    for (node, name) in [(0, "localhost"), (1, "other.invalid")] {
        let files = format!("--tls-cert-file ../crt{node} --tls-key-file ../key{node} --tls-ca-cert-file ../bundle");
        let tls = format!("--tls-port @{} --tls-auth-clients no --cluster-announce-hostname {name}", node + 2);
        lab.start(node, RUSSET, &format!("{files} {tls}"));
    }
    lab.ok("cluster create @0 @1 --replicas 0 --yes --wait 60");
    let call = || lab.tool("cluster call rediss://localhost:@2 PING").env("SSL_CERT_FILE", "bundle").output();
    wait_until(|| call().is_ok_and(|output| String::from_utf8_lossy(&output.stdout).matches("PONG").count() == 2));
    // The other node is listed by its IP address, so its certificate need not have the name of the first.
    assert_eq!(lab.ok("cluster call localhost:@2 --cacert bundle PING").matches("PONG").count(), 2);
    lab.fails("ping @2", "does this port require TLS?");
}

#[test]
fn the_default_user_logs_in_with_one_argument() {
    let lab = server("");
    assert_eq!(first_request(&lab, "ping {port} -a pw"), "*2\r\n$4\r\nAUTH\r\n$2\r\npw\r\n");
    lab.ok("ping @0 -a superfluous");
}

#[test]
fn protected_mode_is_not_mistaken_for_a_superfluous_password() {
    let lab = Lab::new();
    let cases = [
        ("-ERR Client sent AUTH, but no password is set\r\n", 0, "PONG"),
        ("-DENIED Redis is running in protected mode because no password is set for the default user\r\n", 1, "DENIED"),
    ];
    for (auth_reply, code, text) in cases {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            for reply in [auth_reply, "+PONG\r\n"] {
                if stream.read(&mut [0; 4096]).expect("a request") > 0 {
                    stream.write_all(reply.as_bytes()).expect("the tool reads");
                }
            }
        });
        expect(&mut lab.tool(&format!("ping {address} -a pw")), code, text);
        server.join().expect("the server's thread");
    }
}

/// The first bytes that the tool sends to a new listener, whose port replaces `{port}` in the line.
fn first_request(lab: &Lab, line: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its address").port();
    let mut tool = lab.spawn(&line.replace("{port}", &port.to_string()));
    let mut bytes = [0; 4096];
    let length = listener.accept().and_then(|(mut stream, _)| stream.read(&mut bytes)).expect("a request");
    tool.wait().expect("the tool exits");
    String::from_utf8_lossy(&bytes[..length]).into_owned()
}
