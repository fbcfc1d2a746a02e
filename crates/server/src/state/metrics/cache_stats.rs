//! The settings and the reply format of CACHE.STATS. The keyspace collects the figures.

use crate::base::number::{parse_f64, parse_u64};
use crate::config::{Config, split_prefixes};
use crate::keyspace::cache_stats::{Curve, Figure, Figures, Report};
use crate::keyspace::{Keyspace, cache_stats};
use crate::resp::Reply;
use crate::state::peer::frame;

/// A part of a reply, either encoded or decoded. A part of another type reads as empty.
pub trait ReplyPart: Copy {
    fn parts(self) -> Vec<Self>;
    /// The content of a string, or the digits of a number.
    fn content(self) -> Vec<u8>;
}

impl ReplyPart for &[u8] {
    fn parts(self) -> Vec<Self> {
        frame::elements(self).collect()
    }

    fn content(self) -> Vec<u8> {
        frame::text(self).to_vec()
    }
}

pub(in crate::state) fn apply_config(keyspace: &mut Keyspace, config: &Config) {
    cache_stats::configure(keyspace, config.cache_stats, &split_prefixes(&config.cache_stats_prefixes));
}

pub fn emit(reply: &mut Reply<'_>, report: &Report) {
    let total = report.total();
    reply.map(4);
    emit_count(reply, "seconds", report.seconds);
    reply.bulk(b"total");
    reply.map(Figure::ALL.len() + 2);
    emit_figures(reply, &total, &total);
    reply.bulk(b"prefixes");
    let ranking = report.ranking();
    reply.array(ranking.len());
    for (prefix, figures) in ranking {
        reply.map(Figure::ALL.len() + 3);
        reply.bulk(b"prefix");
        match prefix {
            Some(prefix) => reply.bulk(prefix),
            None => reply.null(),
        }
        emit_figures(reply, &figures, &total);
    }
    reply.bulk(b"sizing");
    let Some(curve) = report.sizing else { return reply.null() };
    reply.map(4);
    emit_count(reply, "reliable", curve.is_reliable.into());
    emit_count(reply, "maxmemory", curve.maxmemory);
    emit_count(reply, "reads", curve.reads);
    reply.bulk(b"hit_ratios");
    reply.array(curve.hit_ratios.len());
    for ratio in &curve.hit_ratios {
        reply.double_text(format!("{ratio:.4}").as_bytes());
    }
}

/// The inverse of `emit`. Unknown fields are ignored and missing ones are zero, so that versions can differ.
pub fn parse<P: ReplyPart>(reply: P) -> Report {
    let mut report = Report::default();
    for (name, value) in fields(reply) {
        match name.as_slice() {
            b"seconds" => report.seconds = parse_count(value),
            b"prefixes" => report.rows = value.parts().into_iter().map(parse_row).collect(),
            b"sizing" => report.sizing = parse_curve(value),
            _ => {}
        }
    }
    report
}

fn emit_figures(reply: &mut Reply<'_>, figures: &Figures, total: &Figures) {
    emit_count(reply, "reads", figures.reads());
    for &figure in Figure::ALL.iter() {
        emit_count(reply, figure.name(), figures[figure]);
    }
    let uncertain = figures.uncertain(total);
    reply.bulk(b"uncertain");
    reply.array(uncertain.len());
    for group in &uncertain {
        reply.bulk(group.as_bytes());
    }
}

fn emit_count(reply: &mut Reply<'_>, name: &str, count: u64) {
    reply.bulk(name.as_bytes());
    reply.int(count.try_into().unwrap_or(i64::MAX));
}

fn parse_row<P: ReplyPart>(row: P) -> (Vec<u8>, Figures) {
    let mut prefix = Vec::new();
    let mut figures = Figures::default();
    for (name, value) in fields(row) {
        if name == b"prefix" {
            prefix = value.content();
        } else if let Some(&figure) = Figure::ALL.iter().find(|figure| figure.name().as_bytes() == name) {
            figures[figure] = parse_count(value);
        }
    }
    (prefix, figures)
}

fn parse_curve<P: ReplyPart>(sizing: P) -> Option<Curve> {
    let field = |wanted: &[u8]| fields(sizing).find(|(name, _)| name == wanted).map(|(_, value)| value);
    let ratios = field(b"hit_ratios")?.parts().into_iter().filter_map(|ratio| parse_f64(&ratio.content()));
    Some(Curve {
        maxmemory: parse_count(field(b"maxmemory")?),
        hit_ratios: ratios.collect::<Vec<_>>().try_into().ok()?,
        reads: parse_count(field(b"reads")?),
        is_reliable: parse_count(field(b"reliable")?) == 1,
    })
}

fn parse_count<P: ReplyPart>(value: P) -> u64 {
    parse_u64(&value.content()).unwrap_or(0)
}

fn fields<P: ReplyPart>(map: P) -> impl Iterator<Item = (Vec<u8>, P)> {
    let mut parts = map.parts().into_iter();
    std::iter::from_fn(move || Some((parts.next()?.content(), parts.next()?)))
}
