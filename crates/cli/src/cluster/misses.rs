//! `russet cluster misses`.

use clap::Args;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::Seed;
use super::status::size;
use crate::admin::{Frame, FrameExt, Result, bail};
use crate::keyspace::FACTORS;
use crate::keyspace::cache_stats::{Curve, Figure, Figures, Report};
use crate::output::{Outcome, counted, escape, folded_table, table, wrap};
use crate::session::Session;
use crate::state::metrics::cache_stats;
use crate::state::metrics::cache_stats::ReplyPart;

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// Only the node at ADDR, which may be a replica, instead of all masters
    #[arg(long)]
    this_node: bool,
}

#[derive(Clone, Copy)]
struct Decoded<'a>(&'a Frame);

impl ReplyPart for Decoded<'_> {
    fn parts(self) -> Vec<Self> {
        self.0.elements().iter().map(Decoded).collect()
    }

    fn content(self) -> Vec<u8> {
        if let Frame::Integer(number) = self.0 { number.to_string().into_bytes() } else { self.0.bytes().to_vec() }
    }
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let addresses = if arguments.this_node || session.survey_standalone(seed).await?.is_some() {
        vec![seed.clone()]
    } else {
        session.survey(seed).await?.owners().map(|node| node.address.clone()).collect()
    };
    if addresses.is_empty() {
        bail!("no master has slots");
    }
    let mut reports = Vec::new();
    let mut errors = Vec::new();
    for reply in join_all(addresses.iter().map(|address| session.client.call(address, &["CACHE.STATS"]))).await {
        match reply {
            Ok(reply) => reports.push(cache_stats::parse(Decoded(&reply))),
            Err(error) => errors.push(error.message),
        }
    }
    if reports.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    let report = Report::merge(&reports);
    let mut text = format!("The last {} s on {}\n\n", report.seconds, counted(reports.len(), "node"));
    text += &prefix_tables(&report);
    text += &advice(report.sizing);
    text.extend(errors.iter().map(|error| wrap(&format!("Not included: {error}"))));
    Ok(Outcome { text, json: to_json(&report), exit_code: u8::from(!errors.is_empty()) }.with("errors", errors))
}

fn prefix_tables(report: &Report) -> String {
    let total = report.total();
    /// A longer prefix gets a footnote, so that the figures fit beside it.
    const NAME_CHARS_MAX: usize = 24;
    let mut footnotes = Vec::new();
    let named = report.ranking().into_iter().map(|(prefix, figures)| {
        let name = prefix.map_or("(other)".into(), escape);
        if name.chars().count() <= NAME_CHARS_MAX {
            return (name, figures);
        }
        footnotes.push(format!("[{}] {name}", footnotes.len() + 1));
        (format!("{}...[{}]", String::from_iter(name.chars().take(NAME_CHARS_MAX - 8)), footnotes.len()), figures)
    });
    let mut traffic = Vec::new();
    let mut causes = Vec::new();
    for (name, figures) in named.chain([("(total)".into(), total)]) {
        let [reads, cause, memory, evictions] =
            figures.uncertainty(&total).map(|(_, is_uncertain)| if is_uncertain { "~" } else { "" });
        let idle_seconds = figures[Figure::EvictedIdleMs] / 1000;
        traffic.push(vec![
            name.clone(),
            format!("{reads}{}", figures.reads()),
            percent(reads, figures[Figure::Hits], figures.reads()),
            format!("{memory}{}", figures[Figure::Keys]),
            format!("{memory}{}", size(figures[Figure::Memory])),
            size(figures[Figure::InsertedBytes]),
            format!("{evictions}{}", figures[Figure::EvictedKeys]),
            if figures[Figure::SampledEvictions] > 0 { format!("{evictions}{idle_seconds}s") } else { "-".into() },
        ]);
        if let misses @ 1.. = figures[Figure::Misses] {
            let shares = Figure::CAUSES.map(|figure| percent(cause, figures[figure], misses));
            causes.push([name, format!("{reads}{misses}")].into_iter().chain(shares).collect());
        }
    }
    let mut text = folded_table("PREFIX READS HITS KEYS MEMORY NEW-DATA EVICTIONS IDLE", &traffic) + "\n";
    if !causes.is_empty() {
        text += &(folded_table("PREFIX MISSES EVICTED EXPIRED DELETED NEVER-SEEN UNKNOWN", &causes) + "\n");
    }
    text.extend(footnotes.iter().map(|footnote| wrap(footnote)));
    text += "IDLE is the mean idle time of evicted keys. ~ marks a figure from few samples.\n";
    if report.rows.keys().any(|prefix| prefix.contains(&b'*')) {
        text += "* stands for an ID.\n";
    }
    let other = report.ranking().pop().filter(|(prefix, _)| prefix.is_none()).unwrap_or_default().1;
    if other.reads() > total.reads() / 10 || other[Figure::Memory] > total[Figure::Memory] / 10 {
        text += "To break (other) down, name its prefixes in the directive cache-stats-prefixes.\n";
    }
    text + "\n"
}

fn advice(sizing: Option<Curve>) -> String {
    let Some(curve) = sizing else {
        return "Sizing advice requires maxmemory and an eviction policy on every master.\n".into();
    };
    if !curve.is_reliable {
        return "There is too little evidence for sizing advice yet.\n".into();
    }
    let rows = FACTORS.into_iter().zip(curve.hit_ratios).map(|(factor, ratio)| {
        vec![format!("{factor}x"), size((curve.maxmemory as f64 * factor) as u64), format!("{:.1}%", 100.0 * ratio)]
    });
    table("SIZE MAXMEMORY EXPECTED-HITS", rows.collect())
}

fn to_json(report: &Report) -> Value {
    let total = report.total();
    let with_figures = |mut object: Value, figures: Figures| {
        for &figure in Figure::ALL.iter() {
            object[figure.name()] = json!(figures[figure]);
        }
        object["reads"] = json!(figures.reads());
        object["uncertain"] = json!(figures.uncertain(&total));
        object
    };
    let rows = report.ranking().into_iter();
    let prefixes: Vec<_> =
        rows.map(|(prefix, figures)| with_figures(json!({ "prefix": prefix.map(escape) }), figures)).collect();
    let sizing = report.sizing.map(|Curve { maxmemory, hit_ratios, reads, is_reliable }| {
        json!({ "reliable": u8::from(is_reliable), "maxmemory": maxmemory, "reads": reads, "hit_ratios": hit_ratios })
    });
    let total = with_figures(json!({}), total);
    json!({ "seconds": report.seconds, "total": total, "prefixes": prefixes, "sizing": sizing })
}

fn percent(mark: &str, part: u64, whole: u64) -> String {
    if whole == 0 { "-".into() } else { format!("{mark}{:.1}%", 100.0 * part as f64 / whole as f64) }
}
