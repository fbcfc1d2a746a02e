//! Random changes, compared with a model of plain vectors. The sizes cross every threshold of the stored form.

use russet_core::base::Rng;

use crate::runner::TestNode;

use super::{call, joined, node_with};

#[derive(Clone)]
enum Model {
    /// The text of a scalar.
    Scalar(String),
    Array(Vec<Model>),
    Object(Vec<(String, Model)>),
}

impl Model {
    fn random(rng: &mut Rng, depth: u32) -> Model {
        let len = [0, 2, 5, if depth > 1 { 300 } else { 3 }][pick(rng, 4)];
        match pick(rng, if depth == 0 { 6 } else { 9 }) {
            0 => Model::Scalar(["null", "true", "0.5", "0.1", "-1e300", "18446744073709551615"][pick(rng, 6)].into()),
            1 | 2 => Model::Scalar((rng.next_u64() as i64 >> pick(rng, 64)).to_string()),
            3..6 => Model::Scalar(format!("\"{}\"", "s".repeat([0, 9, 127, 128, 1400, 4091, 4092][pick(rng, 7)]))),
            6 | 7 => Model::Array((0..len).map(|_| Model::random(rng, depth / 2)).collect()),
            _ => Model::Object((0..len).map(|n| (format!("m{n}"), Model::random(rng, depth / 2))).collect()),
        }
    }

    fn text(&self) -> String {
        match self {
            Model::Scalar(text) => text.clone(),
            Model::Array(items) => format!("[{}]", joined(items.len(), |n| items[n].text())),
            Model::Object(items) => {
                format!("{{{}}}", joined(items.len(), |n| format!("\"{}\":{}", items[n].0, items[n].1.text())))
            }
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Model::Scalar(_) => false,
            Model::Array(items) => items.is_empty(),
            Model::Object(items) => items.is_empty(),
        }
    }

    /// Changes this value, or one inside it. `path` is its legacy path, and empty for the root.
    fn change(&mut self, node: &mut TestNode, rng: &mut Rng, path: &str) {
        let depth = if pick(rng, 40) == 0 { 2 } else { 1 };
        let new = Model::random(rng, depth);
        let mut send = |command: &str, path: &str, args: &[&str]| {
            let reply = call(node, &[&[command, "k", if path.is_empty() { "." } else { path }], args].concat());
            assert!(!reply.starts_with("-E") && reply != "$-1", "{command} {path}: {reply}");
            reply
        };
        match self {
            Model::Scalar(text) if text.starts_with('"') && pick(rng, 2) == 0 => {
                text.insert_str(text.len() - 1, "tail");
                assert_eq!(send("JSON.STRAPPEND", path, &["\"tail\""]), format!(":{}", text.len() - 2));
            }
            Model::Scalar(_) => {
                send("JSON.SET", path, &[&new.text()]);
                *self = new;
            }
            Model::Array(items) => {
                let (len, index) = (items.len(), pick(rng, items.len() + 1));
                match if index == len { 0 } else { pick(rng, 40) } {
                    0..16 => {
                        let reply = send("JSON.ARRINSERT", path, &[&index.to_string(), &new.text(), "7"]);
                        items.splice(index..index, [new, Model::Scalar("7".into())]);
                        assert_eq!(reply, format!(":{}", items.len()));
                    }
                    16..24 => assert_eq!(send("JSON.ARRPOP", path, &[&index.to_string()]), items.remove(index).text()),
                    24 => {
                        let end = len.min(index + pick(rng, 30));
                        send("JSON.DEL", &format!("{path}[{index}:{end}]"), &[]);
                        items.drain(index..end);
                    }
                    _ => items[index].change(node, rng, &format!("{path}[{index}]")),
                }
            }
            Model::Object(items) => {
                let index = pick(rng, items.len() + 1);
                match if index == items.len() { 0 } else { pick(rng, 10) } {
                    0..4 => {
                        let name = format!("n{:x}{}", rng.next_u64(), "_".repeat([0, 0, 700, 5000][pick(rng, 4)]));
                        send("JSON.SET", &format!("{path}.{name}"), &[&new.text(), "NX"]);
                        items.push((name, new));
                    }
                    4 => assert_eq!(send("JSON.DEL", &format!("{path}.{}", items.swap_remove(index).0), &[]), ":1"),
                    5 => drop(send("JSON.MERGE", path, &[&format!("{{\"{}\":null}}", items.swap_remove(index).0)])),
                    _ => {
                        let (name, member) = &mut items[index];
                        member.change(node, rng, &format!("{path}.{name}"));
                    }
                }
            }
        }
    }
}

fn pick(rng: &mut Rng, count: usize) -> usize {
    rng.below(count as u64) as usize
}

#[test]
fn documents_agree_with_the_model_and_copies_stay_unchanged() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        let mut model = if seed % 2 == 0 { Model::Array(Vec::new()) } else { Model::Object(Vec::new()) };
        let mut node = node_with(&model.text());
        for round in 0..4 {
            let before = model.text();
            node.ask("COPY k copy REPLACE");
            for _ in 0..10 << (2 * round) {
                model.change(&mut node, &mut rng, "");
                // JSON.DEL deletes the key with the last item.
                if model.is_empty() {
                    call(&mut node, &["JSON.SET", "k", "$", &model.text(), "NX"]);
                }
            }
            assert!(call(&mut node, &["JSON.GET", "k"]) == model.text(), "seed {seed}, round {round}");
            assert!(call(&mut node, &["JSON.GET", "copy"]) == before, "seed {seed}, round {round}");
        }
        call(&mut node, &["JSON.SET", "nested", "$", &format!("[{}]", model.text())]);
        assert_eq!(call(&mut node, &["JSON.DEL", "nested", "$[0].*"]).as_bytes()[0], b':');
        assert_eq!(node.ask("JSON.DEBUG MEMORY nested"), "(int) 10", "an emptied tree is packed again");
    }
}

#[test]
fn trees_of_several_levels_shrink_from_both_ends() {
    let element = |n| format!("\"{n:02100}\"");
    let mut node = node_with(&format!("[{}]", joined(1100, element)));
    let (mut first, mut len) = (0, 1100);
    while len > 0 {
        let (cut, kept) = (len / 3, len / 2);
        node.ask(&format!("JSON.ARRTRIM k . {} {}", if kept == 0 { 1 } else { cut }, (cut + kept).max(1) - 1));
        (first, len) = (first + cut, kept);
        assert!(call(&mut node, &["JSON.GET", "k"]) == format!("[{}]", joined(len, |n| element(first + n))), "{len}");
    }
}

#[test]
fn a_write_to_many_matches_changes_each_once() {
    for (count, padding) in [(3, 0), (200, 30), (3000, 0), (300, 3000), (300, 5000)] {
        let document = |ids: &dyn Fn(usize) -> String, text: &str| {
            format!("[{}]", joined(count, |n| format!(r#"{{"id":{},"s":"{text}"}}"#, ids(n))))
        };
        let (original, text) = (document(&|n| n.to_string(), ""), "x".repeat(padding));
        let mut node = node_with(&original);
        node.ask("COPY k copy");
        call(&mut node, &["JSON.STRAPPEND", "k", "$[*].s", &format!("\"{text}\"")]);
        let sums = format!("[{}]", joined(count, |n| (n + 70_000).to_string()));
        assert!(call(&mut node, &["JSON.NUMINCRBY", "k", "$[*].id", "70000"]) == sums, "{count}");
        assert_eq!(call(&mut node, &["JSON.NUMINCRBY", "k", "$[2,0,2].id", "0"]), "[70002,70000,70002]");
        assert!(call(&mut node, &["JSON.GET", "k"]) == document(&|n| (n + 70_000).to_string(), &text), "{count}");
        call(&mut node, &["JSON.SET", "k", "$[::2].id", "null"]);
        call(&mut node, &["JSON.CLEAR", "k", "$[*].id"]);
        call(&mut node, &["JSON.SET", "k", "$..s", "\"\""]);
        assert!(call(&mut node, &["JSON.GET", "k"]) == document(&|n| ["null", "0"][n % 2].into(), ""), "{count}");
        assert!(call(&mut node, &["JSON.GET", "copy"]) == original, "{count}");
        call(&mut node, &["JSON.DEL", "copy", "$[::2]"]);
        let odd = format!("[{}]", joined(count / 2, |n| (2 * n + 1).to_string()));
        assert!(call(&mut node, &["JSON.GET", "copy", "$[*].id"]) == odd, "{count}");
    }
}

#[test]
fn a_repeated_name_keeps_its_first_position_and_last_value() {
    for (count, value) in [(3, "1".to_owned()), (1000, "1".to_owned()), (3, format!("\"{}\"", "x".repeat(5000)))] {
        let members = |value: &str| joined(count, |n| format!("\"m{n}\":{value}"));
        let mut node = node_with(&format!("[{{{},{}}},2]", members("0"), members(&value)));
        assert!(call(&mut node, &["JSON.GET", "k"]) == format!("[{{{}}},2]", members(&value)), "{count}");
    }
}
