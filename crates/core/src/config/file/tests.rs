use super::*;
use crate::base::Rng;
use crate::base::glob::{Case, is_match};
use crate::config::rewrite::{Extent, rewrite_file};
use crate::config::rewrite_plan::RewritePlan;
use crate::config::{DIRECTIVES, Flags, SavePoint, SavePoints, Text};
use std::collections::BTreeMap;

/// Files in memory.
pub(crate) struct Memory {
    files: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Memory {
    pub(crate) fn new(files: &[(&str, &str)]) -> Memory {
        let files = files.iter().map(|(path, text)| (path.as_bytes().to_vec(), text.as_bytes().to_vec()));
        Memory { files: files.collect() }
    }
}

impl ConfigFiles for Memory {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        self.files.get(path).cloned().ok_or_else(|| io::Error::from_raw_os_error(2))
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        self.files.keys().filter(|path| is_match(pattern, path, Case::Sensitive)).cloned().collect()
    }

    fn enter(&mut self, dir: &[u8]) -> io::Result<()> {
        if dir == b"/nonexistent" { Err(io::Error::from_raw_os_error(2)) } else { Ok(()) }
    }
}

fn load_conf(text: &str) -> Result<Loaded, LoadError> {
    load_with(text, &[])
}

fn load_with(text: &str, arguments: &[&str]) -> Result<Loaded, LoadError> {
    let mut files = Memory::new(&[
        ("a.conf", text),
        ("inc1.conf", "hz 20\n"),
        ("inc2.conf", "port 5\n"),
        ("loop", "include loop\n"),
    ]);
    let mut all = vec!["a.conf".as_bytes()];
    all.extend(arguments.iter().map(|argument| argument.as_bytes()));
    let line = parse_command_line(&all);
    let sources = Sources { path: line.path.as_deref(), stdin: None, options: &line.options };
    load(sources, Role::Server, &mut files)
}

fn refusal(text: &str, arguments: &[&str]) -> String {
    match load_with(text, arguments) {
        Ok(_) => "taken".to_owned(),
        Err(error) => error.report("Redis 8.2.3"),
    }
}

#[test]
fn line_numbers_of_command_line_options_continue_after_the_file() {
    let line = |stdin: Option<&[u8]>| {
        let sources = Sources { path: None, stdin, options: b"port abc" };
        match load(sources, Role::Server, &mut Memory::new(&[])) {
            Err(LoadError::Line { number, .. }) => number,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!([line(None), line(Some(b"hz 1")), line(Some(b"hz 1\n"))], [None, Some(2), Some(3)]);
}

#[test]
fn a_list_in_one_argument_may_have_quotes_and_extra_spaces() {
    let table = [
        ("save", "\"\"", ""),
        ("save", "''", ""),
        ("save", " ", ""),
        ("save", "\"60\" \"1\"", "60 1"),
        ("save", "60  1", "60 1"),
        ("bind", "\"127.0.0.1\"", "127.0.0.1"),
        ("shutdown-on-sigterm", "\"nosave\"", "nosave"),
        ("latency-tracking-info-percentiles", "\"\"", ""),
    ];
    for (name, value, expected) in table {
        let option = format!("--{name}");
        let loaded = load_with("", &[option.as_str(), value]).expect("a valid option");
        let directive = Directive::find(name.as_bytes()).expect("a directive");
        assert_eq!(directive.show(&loaded.config), expected.as_bytes(), "{name} {value}");
    }
    assert!(refusal("", &["--save", "\"60 1\""]).contains("Invalid save parameters"));
}

#[test]
fn errors_read_as_those_of_redis() {
    let table: &[(&str, &[&str], &str)] = &[
        ("timeout abc", &[], "2\n>>> 'timeout abc'\nargument couldn't be parsed into an integer"),
        ("timeout", &[], "2\n>>> 'timeout'\nwrong number of arguments"),
        ("timeout 1 2", &[], "2\n>>> 'timeout 1 2'\nwrong number of arguments"),
        ("bar \"abc", &[], "2\n>>> 'bar \"abc'\nUnbalanced quotes in configuration line"),
        (
            "loglevel foo",
            &[],
            "2\n>>> 'loglevel foo'\nargument(s) must be one of the following: debug, verbose, notice, warning, nothing",
        ),
        (
            "user foo\nuser foo",
            &[],
            "3\n>>> 'user foo'\nError in user declaration 'foo': Duplicate user found. A user can only be defined once in config files",
        ),
        ("user", &[], "2\n>>> 'user'\nBad directive or wrong number of arguments"),
        ("replicaof a", &[], "2\n>>> 'replicaof a'\nwrong number of arguments"),
        ("replicaof a abc", &[], "2\n>>> 'replicaof a abc'\nInvalid master port"),
        ("save 1", &[], "2\n>>> 'save 1'\nInvalid save parameters"),
        (
            "client-output-buffer-limit normal 1",
            &[],
            "2\n>>> 'client-output-buffer-limit normal 1'\nWrong number of arguments in buffer limit configuration.",
        ),
        ("appenddirname a/b", &[], "2\n>>> 'appenddirname a/b'\nappenddirname can't be a path, just a dirname"),
        ("appenddirname ''", &[], "2\n>>> 'appenddirname '''\nappenddirname can't be empty"),
        ("dir /nonexistent", &[], "2\n>>> 'dir /nonexistent'\nNo such file or directory"),
        ("unixsocketperm abc", &[], "2\n>>> 'unixsocketperm abc'\nargument couldn't be parsed as an octal number"),
        ("unixsocketperm 1000", &[], "2\n>>> 'unixsocketperm 1000'\nargument must be between 0 and 777 inclusive"),
        ("port 99999", &[], "2\n>>> 'port 99999'\nargument must be between 0 and 65535 inclusive"),
        ("oom-score-adj-values 1 2", &[], "2\n>>> 'oom-score-adj-values 1 2'\nwrong number of arguments"),
        (
            "sentinel monitor a b c d",
            &[],
            "2\n>>> 'sentinel monitor a b c d'\nsentinel directive while not in sentinel mode",
        ),
        ("port 1 #comment", &[], "2\n>>> 'port 1 #comment'\nwrong number of arguments"),
        ("loglevel 'notice'x", &[], "2\n>>> 'loglevel 'notice'x'\nUnbalanced quotes in configuration line"),
        ("\"\"", &[], "2\n>>> '\"\"'\nBad directive or wrong number of arguments"),
        (
            "bind 1 2 3 4 5 6 7 8 9 0 1 2 3 4 5 6 7",
            &[],
            "2\n>>> 'bind 1 2 3 4 5 6 7 8 9 0 1 2 3 4 5 6 7'\nToo many bind addresses specified.",
        ),
        ("include", &[], "2\n>>> 'include'\nBad directive or wrong number of arguments"),
        ("foo bar", &[], "2\n>>> 'foo bar'\nBad directive or wrong number of arguments"),
        ("hz 1", &["--timeout", "abc"], "4\n>>> 'timeout \"abc\"'\nargument couldn't be parsed into an integer"),
        ("hz 1", &["--port"], "4\n>>> 'port'\nwrong number of arguments"),
        ("hz 1", &["--port", "1", "2"], "4\n>>> 'port \"1\" \"2\"'\nwrong number of arguments"),
        ("hz 1", &["--port", "--bla"], "4\n>>> 'port \"--bla\"'\nargument couldn't be parsed into an integer"),
        ("hz 1", &["--replicaof", "127.0.0.1", "abc"], "4\n>>> 'replicaof \"127.0.0.1\" \"abc\"'\nInvalid master port"),
        (
            "hz 1",
            &["--user", "foo", "--user", "foo"],
            "5\n>>> 'user \"foo\"'\nError in user declaration 'foo': Duplicate user found. A user can only be defined once in config files",
        ),
        (
            "hz 1",
            &["--save", "--loglevel", "foo"],
            "5\n>>> 'loglevel \"foo\"'\nargument(s) must be one of the following: debug, verbose, notice, warning, nothing",
        ),
    ];
    for (line, arguments, message) in table {
        let head = "\n*** FATAL CONFIG FILE ERROR (Redis 8.2.3) ***\nReading the configuration file, at line ";
        assert_eq!(
            refusal(&format!("# first\n{line}\n"), arguments),
            format!("{head}{message}\n"),
            "{line} {arguments:?}"
        );
    }
    assert_eq!(
        refusal("include nofile.conf", &[]),
        "Fatal error, can't open config file 'nofile.conf': No such file or directory\n"
    );
    let whole = "\n*** FATAL CONFIG FILE ERROR (Redis 8.2.3) ***\nreplicaof directive not allowed in cluster mode\n";
    assert_eq!(refusal("cluster-enabled yes\nreplicaof a 1", &[]), whole);
    assert!(refusal("include loop", &[]).contains("nested too deeply"));
    // Without a file, the error has no line number.
    let sources = Sources { options: b"port abc", ..Sources::default() };
    let said = load(sources, Role::Server, &mut Memory::new(&[])).map_err(|error| error.report("Russet 1.2.3"));
    let expected = "\n*** FATAL CONFIG FILE ERROR (Russet 1.2.3) ***\nReading the command line\n>>> 'port abc'\n\
                    argument couldn't be parsed into an integer\n";
    assert_eq!(said.map(|_| ()), Err(expected.to_owned()));
}

#[test]
fn a_generated_line_does_not_turn_off_a_sentinels_protected_mode() {
    let is_protected = |first_line: &str| {
        let text = format!("{first_line}\n# Generated by CONFIG REWRITE\nprotected-mode no\n");
        let sources = Sources { path: Some(b"main"), ..Sources::default() };
        load(sources, Role::Sentinel, &mut Memory::new(&[("main", &text)])).unwrap().config.protected_mode
    };
    assert!(is_protected("protected-mode yes"));
    assert!(!is_protected("protected-mode no"));
    assert!(!is_protected(""));
}

#[test]
fn an_error_does_not_quote_a_secret() {
    let cases = [
        ("requirepass hunter2 and more", "requirepass (redacted)"),
        ("masterauth \"hunter2", "masterauth (redacted)"),
        ("requirpass hunter2", "requirpass (redacted)"),
        ("user app >hunter2\nuser app on >hunter2", "user app (redacted)"),
        ("sentinel auth-pass main hunter2", "sentinel auth-pass (redacted)"),
        ("tls-auth-clients maybe", "tls-auth-clients maybe"),
    ];
    for (text, quoted) in cases {
        let said = refusal(text, &[]);
        assert!(said.contains(&format!(">>> '{quoted}'\n")) && !said.contains("hunter2"), "{said}");
    }
    assert!(!refusal("hz 1", &["--requirepass", "hunter2", "more"]).contains("hunter2"));
}

#[test]
fn lines_are_read_in_order_and_lists_add_up() {
    let text = "SAVE 1 2\r\nsave 3 4\n  # note\nport 1\nport 2\ninclude inc*.conf\nlogfile \"a\\x41\"\nbind 127.0.0.1 ::1\n\
                rename-command GET \"\"\nuser bob on\nmy.setting 1\nloadmodule /m a b\nreplicaof no one\nslave-priority 3\n\
                client-output-buffer-limit pubsub 1mb 2 3\nshutdown-on-sigterm nosave now\nlua-replicate-commands yes\n";
    let loaded = load_conf(text).unwrap_or_else(|error| panic!("{}", error.report("")));
    let config = &loaded.config;
    config.check_invariants();
    let points = vec![SavePoint { seconds: 1, changes: 2 }, SavePoint { seconds: 3, changes: 4 }];
    assert_eq!(config.save, SavePoints(points));
    assert_eq!((config.port, config.hz, config.replica_priority), (5, 20, 3));
    assert_eq!(config.logfile, Text::from("aA"));
    assert_eq!(config.bind.0.len(), 2);
    assert_eq!(config.client_output_buffer_limit.pubsub.hard_bytes, 1 << 20);
    assert_eq!(loaded.rename_commands[0].words[2], b"");
    assert_eq!((loaded.users.len(), loaded.load_modules.len(), loaded.module_settings.len()), (1, 1, 1));
    assert_eq!(load_conf("save ''").map(|loaded| loaded.config.save.0.len()).unwrap_or(9), 0);
    assert_eq!(load_conf("save 1 1\nsave ''").map(|loaded| loaded.config.save.0.len()).unwrap_or(9), 0);
}

#[test]
fn windows_text_encodings_are_read_or_named_in_the_error() {
    let mut files = Memory::new(&[
        ("a.conf", "\u{feff}port 1\r\ninclude b.conf\r\ninclude c.toml\r\n"),
        ("b.conf", "\u{feff}hz 20\r\n"),
        ("c.toml", "\u{feff}timeout = 7\r\n"),
    ]);
    let wide: Vec<u8> = "\u{feff}port 1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    files.files.insert(b"wide.conf".to_vec(), wide);
    let mut read = |path: &str, stdin: Option<&[u8]>| {
        let sources = Sources { path: Some(path.as_bytes()), stdin, options: b"" };
        load(sources, Role::Server, &mut files).map(|loaded| loaded.config).map_err(|error| error.report("Russet"))
    };
    let config = read("a.conf", Some(b"\xef\xbb\xbfmaxclients 9")).unwrap_or_else(|report| panic!("{report}"));
    assert_eq!((config.port, config.hz, config.timeout, config.maxclients), (1, 20, 7, 9));
    let said =
        "\n*** FATAL CONFIG FILE ERROR (Russet) ***\nReading 'wide.conf': the file is UTF-16: save it as UTF-8\n";
    assert_eq!(read("wide.conf", None), Err(said.to_owned()));
    // CONFIG REWRITE changes the line after the byte-order mark in place.
    let changed = Config { port: 2, ..Config::default() };
    for (path, old, new) in [("a", "\u{feff}port 1\n", "port 2\n"), ("a.toml", "\u{feff}port = 1\n", "port = 2\n")] {
        let rewritten =
            rewrite_file(None, &RewritePlan::default(), path.as_bytes(), old.as_bytes(), &changed, &[], Extent::Needed);
        assert_eq!(rewritten.as_deref(), Ok(new.as_bytes()), "{path}");
    }
}

#[test]
fn the_command_line_becomes_lines() {
    let options = |arguments: &[&str]| {
        let arguments: Vec<&[u8]> = arguments.iter().map(|argument| argument.as_bytes()).collect();
        parse_command_line(&arguments)
    };
    let line = options(&["--maxmemory '700mb'", "--save", "--hz", "7"]);
    assert_eq!(String::from_utf8_lossy(&line.options), "maxmemory '700mb' \nsave \"\"\nhz \"7\" ");
    assert_eq!(options(&["--save"]).options, b"save \"\"");
    assert_eq!(
        options(&["--proc-title-template", "--my--title", "--hz", "1"]).options,
        b"proc-title-template \"--my--title\" \nhz \"1\" "
    );
    let line = options(&["a.conf", "--port", "1", "-"]);
    assert!(line.reads_stdin && line.path.as_deref() == Some(b"a.conf"));
    assert!(options(&["-", "--port", "1"]).reads_stdin);
    let loaded = load_with("port 1", &["--port 9", "--shutdown-on-sigint", "nosave force", "--save", ""]);
    let config = loaded.unwrap_or_else(|error| panic!("{}", error.report(""))).config;
    assert_eq!((config.port, config.shutdown_on_sigint.0, config.save.0.len()), (9, 10, 0));
}

#[test]
fn directives_of_unsupported_features_are_skipped_at_startup() {
    let absent = DIRECTIVES.iter().filter(|directive| directive.flags.contains(Flags::ABSENT));
    for directive in absent {
        let value = match directive.shape {
            Shape::Bool => "yes".to_owned(),
            Shape::Choice(names) => (*names.last().unwrap_or(&"")).to_owned(),
            Shape::Int { max, .. } => max.min(7).to_string(),
            _ => "aof:x".to_owned(),
        };
        let loaded = load_conf(&format!("{} {value}\nport 7\n", directive.name()));
        let loaded = loaded.unwrap_or_else(|error| panic!("{}", error.report("")));
        let left_out: Vec<&str> = loaded.left_out.iter().map(|one| one.name()).collect();
        assert_eq!(left_out, [directive.name()]);
        assert_eq!(loaded.config, Config { port: 7, ..Config::default() }, "{}", directive.name());
    }
    assert!(load_conf("rdma-port 0\nio-threads 4").is_ok_and(|loaded| loaded.left_out.is_empty()));
}

#[test]
fn toml_and_redis_conf_yield_the_same_configuration() {
    let text = "# note\nport = 1_000\nappendonly = true\nsave = [[1, 2], \"3 4\"]\nbind = [\"127.0.0.1\", \"::1\"]\n\
                user = [\"bob on >x\", [\"al\", \"off\"]]\nlatency-tracking-info-percentiles = [50, 99.9]\nrename-command = ['GET \"\"']\n\
                maxmemory = \"1gb\"\nrequirepass = \"a b\"\nunixsocketperm = \"700\"\n";
    let read = |text: &str| {
        let mut files = Memory::new(&[("a.toml", text)]);
        load(Sources { path: Some(b"a.toml"), ..Sources::default() }, Role::Server, &mut files)
    };
    let loaded = read(text).unwrap_or_else(|error| panic!("{}", error.report("")));
    let config = &loaded.config;
    assert_eq!((config.port, config.appendonly, config.save.0.len(), config.bind.0.len()), (1000, true, 2, 2));
    assert_eq!(config.latency_tracking_info_percentiles.0, [50.0, 99.9]);
    assert_eq!((config.maxmemory, config.unixsocketperm, &*config.requirepass), (1 << 30, 0o700, b"a b".as_slice()));
    assert_eq!(
        (loaded.users[1].words[1].as_slice(), loaded.rename_commands[0].words[2].as_slice()),
        (b"al".as_slice(), b"".as_slice())
    );
    for (text, number) in [
        ("port = 1\nhz = \n", 2),
        ("a = {}\n", 1),
        ("\n\nfoo = 1", 3),
        ("port = 1\nport = 2", 2),
        ("hz = 1979-05-27", 1),
    ] {
        match read(text) {
            Err(LoadError::Line { number: at, .. }) => assert_eq!(at, Some(number), "{text}"),
            other => panic!("{text}: {:?}", other.map(|_| ())),
        }
    }
}

#[test]
fn random_input_never_panics() {
    let mut rng = Rng::new(9);
    for round in 0..20_000 {
        let mut text = Vec::new();
        for _ in 0..rng.below(4) {
            let directive = &DIRECTIVES[rng.below(DIRECTIVES.len() as u64) as usize];
            text.extend_from_slice(directive.name().as_bytes());
            text.extend_from_slice(if round % 2 == 0 { b" " } else { b" = " });
            text.extend((0..rng.below(12)).map(|_| b"019-%mbkg \"'\\xy[],.="[rng.below(20) as usize]));
            text.push(b'\n');
        }
        if round % 7 == 0 {
            text.extend((0..rng.below(30)).map(|_| rng.next_u64() as u8));
        }
        let path = if round % 2 == 0 { "a" } else { "a.toml" };
        let mut files = Memory::new(&[]);
        files.files.insert(path.into(), text);
        if let Ok(loaded) =
            load(Sources { path: Some(path.as_bytes()), ..Sources::default() }, Role::Server, &mut files)
        {
            loaded.config.check_invariants();
            // Write a complete new file, and rewrite the original file with some values changed.
            let changed = Config { maxclients: 77, save: Config::default().save, ..loaded.config.clone() };
            let old = files.files.get(path.as_bytes()).cloned().unwrap_or_default();
            for (config, old, extent) in [(&loaded.config, &[][..], Extent::All), (&changed, &old, Extent::Needed)] {
                let Ok(new) = rewrite_file(None, &RewritePlan::default(), path.as_bytes(), old, config, &[], extent)
                else {
                    panic!("what was read from this file can be written to it: {old:?}");
                };
                files.files.insert(path.into(), new);
                let reloaded =
                    load(Sources { path: Some(path.as_bytes()), ..Sources::default() }, Role::Server, &mut files);
                let reloaded = reloaded.unwrap_or_else(|error| panic!("{}", error.report("")));
                assert_eq!(&reloaded.config, config);
            }
        }
    }
    assert!(DIRECTIVES.iter().any(|directive| directive.flags.contains(Flags::HIDDEN)));
}

#[test]
fn the_arguments_of_a_built_in_module_set_directives() {
    let loaded = load_conf("loadmodule /lib/redisbloom.so ERROR_RATE 0.02 cf-bucket-size 4\n").expect("a valid file");
    assert_eq!((loaded.config.bf_error_rate.0, loaded.config.cf_bucket_size), (0.02, 4));
    for arguments in ["port 1", "bf-initial-size", "INITIAL_SIZE 0"] {
        assert!(load_conf(&format!("loadmodule redisbloom.so {arguments}\n")).is_err(), "{arguments}");
    }
}

#[test]
fn only_a_file_that_an_option_includes_overrides_a_rewrite() {
    for (text, options, expected) in [
        ("hz 20\nport 1\n", "include inc.conf", &["hz", "timeout"][..]),
        ("", "include inc.conf", &["hz", "timeout"]),
        ("hz 20\nport 1\ninclude inc.conf", "port 2", &[]),
        ("include inc.conf\nhz 30\n", "", &[]),
    ] {
        let mut files = Memory::new(&[("a.conf", text), ("inc.conf", "hz 20\ntimeout 5\n")]);
        let sources = Sources { path: Some(b"a.conf"), stdin: None, options: options.as_bytes() };
        assert_eq!(load_with_overrides(sources, Role::Server, &mut files).expect("a valid file").1, expected);
    }
}
