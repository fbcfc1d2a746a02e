//! Geospatial indexes: sorted sets whose scores are geohashes (`types::geo`), and searches among them.

use smallvec::SmallVec;

use std::ops::Bound;

use crate::base::{number, sort_range};
use crate::commands::elements::reply_double;
use crate::commands::zset::range::store_sorted;
use crate::commands::zset::{AddFlags, add, lookup};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::zset::{Direction, ZsetRef, compare};
use crate::types::{Circle, Lookup, Point, Polygon, Shape};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    GEOADD,
    GEOPOS,
    GEODIST,
    GEOHASH,
    GEOSEARCH,
    GEOSEARCHSTORE,
    GEORADIUS,
    GEORADIUS_RO,
    GEORADIUSBYMEMBER,
    GEORADIUSBYMEMBER_RO,
];

const GEOADD: Command = Command {
    info: CommandInfo {
        name: "geoadd",
        arity: Arity::AtLeast(5),
        since: "3.2.0",
        group: Group::Geo,
        complexity: "O(log(N)) for each location, N the number of members",
        summary: "Adds locations, given by longitude and latitude, to a sorted set.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX")]).optional().since("6.2.0"),
            token("change", "CH").optional().since("6.2.0"),
            block("data", &[double("longitude"), double("latitude"), string("member")]).multiple(),
        ],
        ..INFO
    },
    handler: Handler::Data(geoadd),
};

const GEOPOS: Command = Command {
    info: CommandInfo {
        name: "geopos",
        arity: Arity::AtLeast(2),
        since: "3.2.0",
        group: Group::Geo,
        complexity: "O(N), N the number of members given",
        summary: "Returns the longitude and latitude of locations.",
        flags: Flags::READONLY,
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("member").multiple().optional()],
        ..INFO
    },
    handler: Handler::Data(geopos),
};

const GEODIST: Command = Command {
    info: CommandInfo {
        name: "geodist",
        arity: Arity::AtLeast(4),
        since: "3.2.0",
        group: Group::Geo,
        complexity: "O(1)",
        summary: "Computes the distance between two locations.",
        flags: Flags::READONLY,
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            string("member1"),
            string("member2"),
            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]).optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(geodist),
};

const GEOHASH: Command = Command {
    info: CommandInfo {
        name: "geohash",
        arity: Arity::AtLeast(2),
        since: "3.2.0",
        group: Group::Geo,
        complexity: "O(N), N the number of members given",
        summary: "Returns the geohash strings of locations.",
        flags: Flags::READONLY,
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("member").multiple().optional()],
        ..INFO
    },
    handler: Handler::Data(geohash),
};

const GEOSEARCH: Command = Command {
    info: CommandInfo {
        name: "geosearch",
        arity: Arity::AtLeast(7),
        since: "6.2.0",
        group: Group::Geo,
        complexity: "O(N+log(M)), N the number of locations in the cells covering the shape, M the number of members",
        summary: "Lists the locations within a circle or a box.",
        flags: Flags::READONLY,
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            oneof(
                "from",
                &[
                    string("member").token("FROMMEMBER"),
                    block("fromlonlat", &[double("longitude"), double("latitude")]).token("FROMLONLAT"),
                ],
            ),
            oneof(
                "by",
                &[
                    block(
                        "circle",
                        &[
                            double("radius").token("BYRADIUS"),
                            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
                        ],
                    ),
                    block(
                        "box",
                        &[
                            double("width").token("BYBOX"),
                            double("height"),
                            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
                        ],
                    ),
                ],
            ),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
            block("count-block", &[integer("count").token("COUNT"), token("any", "ANY").optional()]).optional(),
            token("withcoord", "WITHCOORD").optional(),
            token("withdist", "WITHDIST").optional(),
            token("withhash", "WITHHASH").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(geosearch),
};

const GEOSEARCHSTORE: Command = Command {
    info: CommandInfo {
        name: "geosearchstore",
        arity: Arity::AtLeast(8),
        since: "6.2.0",
        group: Group::Geo,
        complexity: "O(N+log(M)), N the number of locations in the cells covering the shape, M the number of members",
        summary: "Stores the locations within a circle or a box in a sorted set.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)), KeySpec::at(2, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("destination", 0),
            key("source", 1),
            oneof(
                "from",
                &[
                    string("member").token("FROMMEMBER"),
                    block("fromlonlat", &[double("longitude"), double("latitude")]).token("FROMLONLAT"),
                ],
            ),
            oneof(
                "by",
                &[
                    block(
                        "circle",
                        &[
                            double("radius").token("BYRADIUS"),
                            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
                        ],
                    ),
                    block(
                        "box",
                        &[
                            double("width").token("BYBOX"),
                            double("height"),
                            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
                        ],
                    ),
                ],
            ),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
            block("count-block", &[integer("count").token("COUNT"), token("any", "ANY").optional()]).optional(),
            token("storedist", "STOREDIST").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(geosearchstore),
};

const GEORADIUS: Command = Command {
    info: CommandInfo {
        name: "georadius",
        arity: Arity::AtLeast(6),
        since: "3.2.0",
        group: Group::Geo,
        complexity: "O(N+log(M)), N the number of locations in the cells covering the circle, M the number of members",
        summary: "Lists or stores the locations within a radius of a point.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        categories: Categories::GEO,
        keys: &[
            KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS)),
            KeySpec::after("STORE", 6, KeyFlags::OW.or(KeyFlags::UPDATE).or(KeyFlags::INCOMPLETE)),
            KeySpec::after("STOREDIST", 6, KeyFlags::OW.or(KeyFlags::UPDATE).or(KeyFlags::INCOMPLETE)),
        ],
        arguments: &[
            key("key", 0),
            double("longitude"),
            double("latitude"),
            double("radius"),
            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
            token("withcoord", "WITHCOORD").optional(),
            token("withdist", "WITHDIST").optional(),
            token("withhash", "WITHHASH").optional(),
            block("count-block", &[integer("count").token("COUNT"), token("any", "ANY").optional().since("6.2.0")])
                .optional(),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
            oneof(
                "store",
                &[
                    key("storekey", 1).token("STORE").display("key"),
                    key("storedistkey", 2).token("STOREDIST").display("key"),
                ],
            )
            .optional(),
        ],
        deprecated: Some(("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with `BYRADIUS`")),
        ..INFO
    },
    handler: Handler::Data(georadius),
};

const GEORADIUS_RO: Command = Command {
    info: CommandInfo {
        name: "georadius_ro",
        arity: Arity::AtLeast(6),
        since: "3.2.10",
        group: Group::Geo,
        complexity: "O(N+log(M)), N the number of locations in the cells covering the circle, M the number of members",
        summary: "Lists the locations within a radius of a point.",
        flags: Flags::READONLY,
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            double("longitude"),
            double("latitude"),
            double("radius"),
            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
            token("withcoord", "WITHCOORD").optional(),
            token("withdist", "WITHDIST").optional(),
            token("withhash", "WITHHASH").optional(),
            block("count-block", &[integer("count").token("COUNT"), token("any", "ANY").optional().since("6.2.0")])
                .optional(),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
        ],
        deprecated: Some(("6.2.0", "`GEOSEARCH` with `BYRADIUS`")),
        ..INFO
    },
    handler: Handler::Data(georadius_ro),
};

const GEORADIUSBYMEMBER: Command = Command {
    info: CommandInfo {
        name: "georadiusbymember",
        arity: Arity::AtLeast(5),
        since: "3.2.0",
        group: Group::Geo,
        complexity: "O(N+log(M)), N the number of locations in the cells covering the circle, M the number of members",
        summary: "Lists or stores the locations within a radius of a member.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        categories: Categories::GEO,
        keys: &[
            KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS)),
            KeySpec::after("STORE", 5, KeyFlags::OW.or(KeyFlags::UPDATE).or(KeyFlags::INCOMPLETE)),
            KeySpec::after("STOREDIST", 5, KeyFlags::OW.or(KeyFlags::UPDATE).or(KeyFlags::INCOMPLETE)),
        ],
        arguments: &[
            key("key", 0),
            string("member"),
            double("radius"),
            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
            token("withcoord", "WITHCOORD").optional(),
            token("withdist", "WITHDIST").optional(),
            token("withhash", "WITHHASH").optional(),
            block("count-block", &[integer("count").token("COUNT"), token("any", "ANY").optional()]).optional(),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
            oneof(
                "store",
                &[
                    key("storekey", 1).token("STORE").display("key"),
                    key("storedistkey", 2).token("STOREDIST").display("key"),
                ],
            )
            .optional(),
        ],
        deprecated: Some(("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with `BYRADIUS` and `FROMMEMBER`")),
        ..INFO
    },
    handler: Handler::Data(georadiusbymember),
};

const GEORADIUSBYMEMBER_RO: Command = Command {
    info: CommandInfo {
        name: "georadiusbymember_ro",
        arity: Arity::AtLeast(5),
        since: "3.2.10",
        group: Group::Geo,
        complexity: "O(N+log(M)), N the number of locations in the cells covering the circle, M the number of members",
        summary: "Lists the locations within a radius of a member.",
        flags: Flags::READONLY,
        categories: Categories::GEO,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            string("member"),
            double("radius"),
            oneof("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]),
            token("withcoord", "WITHCOORD").optional(),
            token("withdist", "WITHDIST").optional(),
            token("withhash", "WITHHASH").optional(),
            block("count-block", &[integer("count").token("COUNT"), token("any", "ANY").optional()]).optional(),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
        ],
        deprecated: Some(("6.2.0", "`GEOSEARCH` with `BYRADIUS` and `FROMMEMBER`")),
        ..INFO
    },
    handler: Handler::Data(georadiusbymember_ro),
};

/// Parses a distance unit, and returns its length in metres.
fn parse_unit(word: &[u8]) -> Result<f64, CommandError> {
    let units: [(&[u8], f64); 4] = [(b"m", 1.0), (b"km", 1000.0), (b"ft", 0.3048), (b"mi", 1609.34)];
    let found = units.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
    let text = "unsupported unit provided. please use M, KM, FT, MI";
    found.map(|(_, metres)| metres).ok_or(CommandError::err(text))
}

fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, CommandError> {
    let point = Point { longitude: context::float(longitude)?, latitude: context::float(latitude)? };
    if !point.is_valid() {
        let text = format!("invalid longitude,latitude pair {:.6},{:.6}", point.longitude, point.latitude);
        return Err(CommandError::err(text));
    }
    Ok(point)
}

/// Writes a distance with four decimals. As in Redis, it is multiplied by 10,000 and rounded to the nearest integer,
/// with ties to even.
fn reply_distance(cx: &mut DataContext<'_>, distance: f64) {
    let scaled = (distance * 10_000.0).round_ties_even() as u64;
    let mut text = SmallVec::<u8, 32>::from(itoa::Buffer::new().format(scaled / 10_000).as_bytes());
    text.push(b'.');
    text.extend([1000, 100, 10, 1].map(|unit| b'0' + (scaled / unit % 10) as u8));
    cx.reply.bulk(&text);
}

fn reply_point(cx: &mut DataContext<'_>, point: Point) {
    cx.reply.array(2);
    reply_double(&mut cx.reply, point.longitude);
    reply_double(&mut cx.reply, point.latitude);
}

fn geoadd(cx: &mut DataContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let mut flags = AddFlags::default();
    let mut at = 2;
    while let Some(word) = argv.get(at) {
        let flag = match word.to_ascii_lowercase().as_slice() {
            b"nx" => &mut flags.nx,
            b"xx" => &mut flags.xx,
            b"ch" => &mut flags.ch,
            _ => break,
        };
        *flag = true;
        at += 1;
    }
    let locations = &argv[at..];
    if locations.is_empty() || !locations.len().is_multiple_of(3) || (flags.nx && flags.xx) {
        return Err(CommandError::Syntax);
    }
    let (locations, _) = locations.as_chunks();
    let mut scores = Vec::with_capacity(locations.len());
    for &[longitude, latitude, _] in locations {
        scores.push(parse_point(longitude, latitude)?.score().to_string());
    }
    let members = locations.iter().map(|&[_, _, member]| member);
    let pairs: Vec<&[u8]> = scores.iter().zip(members).flat_map(|(score, member)| [score.as_bytes(), member]).collect();
    let dirty = cx.db.keyspace().dirty;
    let outcome = add(cx, flags, &pairs, context::float)?;
    if cx.db.keyspace().dirty != dirty && cx.propagates() {
        let rewritten: Vec<&[u8]> =
            [b"ZADD", argv[1]].into_iter().chain(argv[2..at].iter().copied()).chain(pairs).collect();
        cx.propagate_as(&rewritten);
    }
    Ok(outcome)
}

fn geopos(cx: &mut DataContext<'_>) -> CommandResult {
    let members = &cx.argv[2..];
    let seed = cx.db.keyspace().hash_seed();
    let zset = lookup(&mut cx.db, cx.argv[1])?;
    let mut scores = Lookup::new(zset, members.len(), seed);
    let points: Vec<Option<Point>> = members.iter().map(|member| scores.find(member).map(Point::from_score)).collect();
    drop(scores);
    cx.reply.array(points.len());
    for point in points {
        match point {
            Some(point) => reply_point(cx, point),
            None => cx.reply.null_array(),
        }
    }
    Ok(Outcome::Done)
}

fn point_of(zset: Option<ZsetRef<'_>>, member: &[u8]) -> Option<Point> {
    zset?.score(member).map(Point::from_score)
}

fn geodist(cx: &mut DataContext<'_>) -> CommandResult {
    let unit = match &cx.argv[4..] {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        _ => return Err(CommandError::Syntax),
    };
    let zset = lookup(&mut cx.db, cx.argv[1])?;
    match (point_of(zset, cx.argv[2]), point_of(zset, cx.argv[3])) {
        (Some(a), Some(b)) => reply_distance(cx, a.distance(b) / unit),
        _ => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn geohash(cx: &mut DataContext<'_>) -> CommandResult {
    let members = &cx.argv[2..];
    let seed = cx.db.keyspace().hash_seed();
    let zset = lookup(&mut cx.db, cx.argv[1])?;
    let mut scores = Lookup::new(zset, members.len(), seed);
    cx.reply.array(members.len());
    for member in members {
        match scores.find(member).map(Point::from_score) {
            Some(point) => cx.reply.bulk(&point.hash_text()),
            None => cx.reply.null(),
        }
    }
    Ok(Outcome::Done)
}

/// The centre of a search.
#[derive(Clone, Copy)]
enum Origin {
    Point(Point),
    Member(Point),
    /// A member of a missing key, which gives an empty result.
    MissingKey,
}

/// The command variant, which determines the accepted options.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// GEORADIUS and GEORADIUSBYMEMBER.
    Radius,
    RadiusReadOnly,
    Search,
    SearchStore,
}

/// A parsed search request.
struct Search<'a> {
    from: Option<Origin>,
    shape: Option<Shape>,
    /// For BYPOLYGON, in which case `shape` encloses it.
    polygon: Option<Polygon>,
    /// The length of the distance unit, in metres.
    unit: f64,
    with_coord: bool,
    with_dist: bool,
    with_hash: bool,
    /// The maximum number of results; 0 means all.
    count: usize,
    /// ANY: return the first matches found instead of the nearest.
    any: bool,
    sort: Option<Direction>,
    store: Option<&'a [u8]>,
    store_dist: bool,
}

/// A search result.
struct SearchResult {
    member: SmallVec<u8, 24>,
    score: f64,
    /// The distance from the centre, in the unit of the search. It may be 0 if the search does not use it.
    distance: f64,
}

fn parse_length(arg: &[u8], what: &'static str) -> Result<f64, CommandError> {
    number::parse_f64(arg).ok_or(CommandError::err(format!("need numeric {what}")))
}

/// A radius with its unit, in metres.
fn parse_circle(args: &mut Args<'_>) -> Result<(Shape, f64), CommandError> {
    let radius = parse_length(args.required()?, "radius")?;
    if radius < 0.0 {
        return Err(CommandError::err("radius cannot be negative"));
    }
    let unit = parse_unit(args.required()?)?;
    Ok((Shape::Circle(radius * unit), unit))
}

/// Width and height with their unit, in metres.
fn parse_box(args: &mut Args<'_>) -> Result<(Shape, f64), CommandError> {
    let width = parse_length(args.required()?, "width")?;
    let height = parse_length(args.required()?, "height")?;
    if width < 0.0 || height < 0.0 {
        return Err(CommandError::err("height or width cannot be negative"));
    }
    let unit = parse_unit(args.required()?)?;
    Ok((Shape::Box(width * unit, height * unit), unit))
}

/// The number of vertices, and their coordinates.
fn parse_polygon(args: &mut Args<'_>) -> Result<Polygon, CommandError> {
    let count = args.integer().map_err(|_| CommandError::err("invalid number of vertices"))?;
    if !(3..=args.left() as i64 / 2).contains(&count) {
        return Err(CommandError::err("GEOSEARCH BYPOLYGON must have at least 3 vertices"));
    }
    (0..count).map(|_| parse_point(args.required()?, args.required()?)).collect::<Result<_, _>>().map(Polygon)
}

/// The coordinates of a member. If the key exists, the member must exist too.
fn member_origin(zset: Option<ZsetRef<'_>>, member: &[u8]) -> Result<Origin, CommandError> {
    if zset.is_none() {
        return Ok(Origin::MissingKey);
    }
    let point = point_of(zset, member).ok_or(CommandError::err("could not decode requested zset member"))?;
    Ok(Origin::Member(point))
}

impl<'a> Search<'a> {
    fn new() -> Search<'a> {
        Search {
            from: None,
            shape: None,
            polygon: None,
            unit: 1.0,
            with_coord: false,
            with_dist: false,
            with_hash: false,
            count: 0,
            any: false,
            sort: None,
            store: None,
            store_dist: false,
        }
    }

    /// Parses the remaining options.
    fn parse(
        &mut self,
        mut args: Args<'a>,
        zset: Option<ZsetRef<'_>>,
        form: Form,
        name: &[u8],
    ) -> Result<(), CommandError> {
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        // An option may be repeated, as go-redis does, but not be combined with its alternative.
        let mut origin_option = None;
        let mut shape_option = None;
        let take = |args: &mut Args<'_>, chosen: &mut Option<&str>, option: &'static str, values: usize| {
            let is_taken = is_search
                && chosen.is_none_or(|chosen| chosen == option)
                && args.left() > values
                && args.take_word(option);
            *chosen = chosen.or(is_taken.then_some(option));
            is_taken
        };
        while args.left() > 0 {
            if args.take_word("WITHDIST") {
                self.with_dist = true;
            } else if args.take_word("WITHHASH") {
                self.with_hash = true;
            } else if args.take_word("WITHCOORD") {
                self.with_coord = true;
            } else if args.take_word("ANY") {
                self.any = true;
            } else if args.take_word("ASC") {
                self.sort = Some(Direction::Forward);
            } else if args.take_word("DESC") {
                self.sort = Some(Direction::Backward);
            } else if args.left() > 1 && args.take_word("COUNT") {
                let count = args.integer()?;
                let count = usize::try_from(count).ok().filter(|&count| count > 0);
                self.count = count.ok_or(CommandError::err("COUNT must be > 0"))?;
            } else if form == Form::Radius && args.left() > 1 && args.take_word("STORE") {
                self.store = args.next();
                self.store_dist = false;
            } else if form == Form::Radius && args.left() > 1 && args.take_word("STOREDIST") {
                self.store = args.next();
                self.store_dist = true;
            } else if form == Form::SearchStore && args.take_word("STOREDIST") {
                self.store_dist = true;
            } else if take(&mut args, &mut origin_option, "FROMMEMBER", 1) {
                self.from = Some(member_origin(zset, args.required()?)?);
            } else if take(&mut args, &mut origin_option, "FROMLONLAT", 2) {
                self.from = Some(Origin::Point(parse_point(args.required()?, args.required()?)?));
            } else if take(&mut args, &mut shape_option, "BYRADIUS", 2) {
                self.set_shape(parse_circle(&mut args)?);
            } else if take(&mut args, &mut shape_option, "BYBOX", 3) {
                self.set_shape(parse_box(&mut args)?);
            } else if take(&mut args, &mut origin_option, "BYPOLYGON", 1)
                && shape_option.replace("BYPOLYGON").is_none_or(|old| old == "BYPOLYGON")
            {
                let polygon = parse_polygon(&mut args)?;
                let (centre, bounds) = polygon.bounds();
                self.from = Some(Origin::Point(centre));
                self.polygon = Some(polygon);
                self.set_shape((bounds, 1.0));
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if self.store.is_some() && (self.with_dist || self.with_hash || self.with_coord) {
            let what = if form == Form::Radius { "STORE option in GEORADIUS" } else { "GEOSEARCHSTORE" };
            let text = format!("{what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options");
            return Err(CommandError::err(text));
        }
        let name = String::from_utf8_lossy(name);
        if self.from.is_none() {
            let text = format!("exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}");
            return Err(CommandError::err(text));
        }
        if self.shape.is_none() {
            let text = format!("exactly one of BYRADIUS and BYBOX can be specified for {name}");
            return Err(CommandError::err(text));
        }
        if self.any && self.count == 0 {
            return Err(CommandError::err("the ANY argument requires COUNT argument"));
        }
        // COUNT without ANY returns the nearest matches.
        if self.count > 0 && !self.any {
            self.sort = self.sort.or(Some(Direction::Forward));
        }
        Ok(())
    }

    fn set_shape(&mut self, (shape, unit): (Shape, f64)) {
        self.shape = Some(shape);
        self.unit = unit;
    }

    /// The members within the shape, in the requested order.
    fn run(&self, zset: ZsetRef<'_>) -> Vec<SearchResult> {
        let (Some(Origin::Point(centre) | Origin::Member(centre)), Some(shape)) = (self.from, self.shape) else {
            return Vec::new();
        };
        let limit = if self.any { self.count } else { usize::MAX };
        let mut found = Vec::new();
        let mut digits = itoa::Buffer::new();
        let circle = if let Shape::Circle(radius) = shape { Some(Circle::new(centre, radius)) } else { None };
        let uses_distance = self.sort.is_some() || self.with_dist || self.store_dist;
        for scores in shape.score_ranges(centre) {
            let ranks = zset.score_range(Bound::Included(scores.start as f64), Bound::Excluded(scores.end as f64));
            for (member, score) in zset.range(ranks, Direction::Forward) {
                if found.len() >= limit {
                    break;
                }
                let point = Point::from_score(score);
                let distance = match circle.as_ref().and_then(|circle| circle.contains(point)) {
                    Some(false) => None,
                    Some(true) if !uses_distance => Some(0.0),
                    _ => shape.distance_within(centre, point),
                };
                if let Some(distance) = distance
                    && self.polygon.as_ref().is_none_or(|polygon| polygon.contains(point))
                {
                    let member = SmallVec::from(member.as_bytes(&mut digits));
                    found.push(SearchResult { member, score, distance: distance / self.unit });
                }
            }
        }
        if let Some(direction) = self.sort {
            let order = |a: &SearchResult, b: &SearchResult| match direction {
                Direction::Forward => a.distance.total_cmp(&b.distance),
                Direction::Backward => b.distance.total_cmp(&a.distance),
            };
            // Matches Redis in the order and selection of equally distant members.
            match self.count {
                1.. if self.count < found.len() => sort_range(&mut found, 0..self.count, order),
                _ => found.sort_by(order),
            }
        }
        if self.count > 0 {
            found.truncate(self.count);
        }
        found
    }

    fn reply(&self, cx: &mut DataContext<'_>, found: &[SearchResult]) {
        let parts = 1 + [self.with_dist, self.with_hash, self.with_coord].into_iter().filter(|&with| with).count();
        cx.reply.array(found.len());
        for location in found {
            if parts > 1 {
                cx.reply.array(parts);
            }
            cx.reply.bulk(&location.member);
            if self.with_dist {
                reply_distance(cx, location.distance);
            }
            if self.with_hash {
                cx.reply.int(location.score as i64);
            }
            if self.with_coord {
                reply_point(cx, Point::from_score(location.score));
            }
        }
    }
}

/// Runs a parsed search, and returns or stores the results.
fn finish(cx: &mut DataContext<'_>, search: &Search<'_>, key: &[u8], event: &'static str) -> CommandResult {
    let found = cx.db.view(key).and_then(ZsetRef::of).map(|zset| search.run(zset)).unwrap_or_default();
    let Some(destination) = search.store else {
        search.reply(cx, &found);
        return Ok(Outcome::Done);
    };
    let score = |location: &SearchResult| if search.store_dist { location.distance } else { location.score };
    let mut members: Vec<(f64, &[u8])> =
        found.iter().map(|location| (score(location), location.member.as_slice())).collect();
    members.sort_unstable_by(|a, b| compare(*a, *b));
    store_sorted(cx, destination, &members, event);
    if search.polygon.is_some() && cx.propagates() {
        // Redis lacks BYPOLYGON, so the result is propagated.
        cx.propagate_as(&[b"DEL", destination]);
        for (score, member) in &members {
            cx.propagate_as(&[b"ZADD", destination, number::format_shortest(*score).as_bytes(), member]);
        }
        super::generic::propagate_blessing(cx, destination);
    }
    cx.reply.int(members.len() as i64);
    Ok(Outcome::Done)
}

fn radius(cx: &mut DataContext<'_>, form: Form, is_by_member: bool) -> CommandResult {
    let argv = cx.argv;
    let key = cx.argv[1];
    let zset = lookup(&mut cx.db, key)?;
    let mut search = Search::new();
    search.from = Some(match is_by_member {
        true => member_origin(zset, argv[2])?,
        false => Origin::Point(parse_point(argv[2], argv[3])?),
    });
    let radius_at = if is_by_member { 3 } else { 4 };
    let mut args = Args::new(argv, radius_at);
    // If the key does not exist, the radius is not validated.
    let is_key_missing = matches!(search.from, Some(Origin::MissingKey));
    search.set_shape(if is_key_missing { (Shape::Circle(0.0), 1.0) } else { parse_circle(&mut args)? });
    search.parse(Args::new(argv, radius_at + 2), zset, form, argv[0])?;
    finish(cx, &search, key, "georadiusstore")
}

fn georadius(cx: &mut DataContext<'_>) -> CommandResult {
    radius(cx, Form::Radius, false)
}

fn georadius_ro(cx: &mut DataContext<'_>) -> CommandResult {
    radius(cx, Form::RadiusReadOnly, false)
}

fn georadiusbymember(cx: &mut DataContext<'_>) -> CommandResult {
    radius(cx, Form::Radius, true)
}

fn georadiusbymember_ro(cx: &mut DataContext<'_>) -> CommandResult {
    radius(cx, Form::RadiusReadOnly, true)
}

fn geosearch(cx: &mut DataContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let key = cx.argv[1];
    let zset = lookup(&mut cx.db, key)?;
    let mut search = Search::new();
    search.parse(Args::new(argv, 2), zset, Form::Search, argv[0])?;
    finish(cx, &search, key, "geosearchstore")
}

fn geosearchstore(cx: &mut DataContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let key = cx.argv[2];
    let zset = lookup(&mut cx.db, key)?;
    let mut search = Search::new();
    search.store = Some(argv[1]);
    search.parse(Args::new(argv, 3), zset, Form::SearchStore, argv[0])?;
    finish(cx, &search, key, "geosearchstore")
}
