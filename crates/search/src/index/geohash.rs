//! Encodes points as the 52-bit geohashes of GEOADD, and finds the geohashes that lie in a circle.

use std::ops::RangeInclusive;

use crate::types::{LATITUDE_MAX, LONGITUDE_MAX, Point};

const STEP_MAX: u32 = 26;
/// The maximum number of geohash cells along each axis that cover a circle, plus possibly one more for alignment.
const COVER_CELLS: f64 = 6.0;
/// Slightly less than the true length of a degree of latitude, so that the cells covering a circle err on the large
/// side.
const METRES_PER_DEGREE: f64 = 111_000.0;

/// A circle on the globe, prepared for many tests.
pub(crate) struct Circle {
    centre: Point,
    radius_m: f64,
    /// The sine of the centre's latitude.
    sine: f64,
    cosine: f64,
    /// The haversine of an angle slightly less than the radius. The next field is that of a slightly greater angle.
    inner: f64,
    outer: f64,
}

impl Circle {
    pub(crate) fn new(centre: Point, radius_m: f64) -> Circle {
        let on_meridian = |latitude| Point { longitude: 0.0, latitude };
        let degrees = |metres: f64| (metres / on_meridian(0.0).distance(on_meridian(1.0))).clamp(0.0, 180.0);
        let haversine = |metres| (degrees(metres).to_radians() / 2.0).sin().powi(2);
        let (sine, cosine) = centre.latitude.to_radians().sin_cos();
        Circle { centre, radius_m, sine, cosine, inner: haversine(radius_m - 1.0), outer: haversine(radius_m + 1.0) }
    }

    /// Whether the circle contains the point whose geohash is `hash`. Taylor bounds on the haversine formula decide
    /// most points without trigonometry.
    pub(crate) fn contains(&self, hash: f64) -> bool {
        let point = Point::from_score(hash);
        let north = (point.latitude - self.centre.latitude).to_radians();
        let east = (point.longitude - self.centre.longitude).to_radians();
        let y = north * north / 4.0;
        let x = east * east / 4.0;
        // Approximate the cosine of the point's latitude by its tangent line at the centre. The error of that
        // approximation is at most `2 * y`.
        let cosine = self.cosine - self.sine * north;
        if y + self.cosine * (cosine + 2.0 * y) * x < self.inner {
            return true;
        }
        let least_sine_squared = |square: f64| (square - square * square * (1.0 / 3.0)).max(0.0);
        let least = least_sine_squared(y) + self.cosine * (cosine - 2.0 * y).max(0.0) * least_sine_squared(x);
        least <= self.outer && self.centre.distance(point) <= self.radius_m
    }
}

/// The geohash of a valid point, which a double holds exactly.
pub(crate) fn encode(point: Point) -> f64 {
    // The eastern and northern edges belong to the last cell.
    let longitude = point.longitude.min(LONGITUDE_MAX - 1e-9);
    Point { longitude, latitude: point.latitude.min(LATITUDE_MAX - 1e-9) }.score() as f64
}

/// Ascending, disjoint ranges that contain the geohash of every point in the circle.
pub(crate) fn cover(centre: Point, radius_m: f64) -> Vec<RangeInclusive<u64>> {
    let half_height = radius_m / METRES_PER_DEGREE + 1e-6;
    let half_width = if centre.latitude.abs() + half_height < 89.0 {
        (half_height.to_radians().sin() / centre.latitude.to_radians().cos()).asin().to_degrees()
    } else {
        LONGITUDE_MAX
    };
    // Coordinates as fractions of the map.
    let x = |longitude: f64| (longitude + LONGITUDE_MAX) / (2.0 * LONGITUDE_MAX);
    let y = |latitude: f64| ((latitude + LATITUDE_MAX) / (2.0 * LATITUDE_MAX)).clamp(0.0, 1.0);
    let west = x(centre.longitude - half_width);
    let east = x(centre.longitude + half_width);
    let south = y(centre.latitude - half_height);
    let north = y(centre.latitude + half_height);
    let step = ((COVER_CELLS / (east - west).max(north - south)).log2() as u32).min(STEP_MAX);
    let side = f64::from(1u32 << step);
    let cell = |fraction: f64| (fraction * side).floor() as i64;
    let low_bits = (1 << (2 * (STEP_MAX - step))) - 1;

    let mut starts = Vec::new();
    for column in cell(west)..=cell(east) {
        for row in cell(south)..=cell(north).min((1 << step) - 1) {
            let longitude = ((column.rem_euclid(1 << step) as f64 + 0.5) / side * 2.0 - 1.0) * LONGITUDE_MAX;
            let latitude = ((row as f64 + 0.5) / side * 2.0 - 1.0) * LATITUDE_MAX;
            starts.push(Point { longitude, latitude }.score() & !low_bits);
        }
    }
    starts.sort_unstable();
    starts.dedup();
    let adjacent = starts.chunk_by(|start, next| start + low_bits + 1 == *next);
    adjacent.map(|starts| starts[0]..=starts[starts.len() - 1] + low_bits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn a_circle_and_its_cover_contain_the_points_on_its_edge() {
        let mut rng = Rng::new(1);
        for _ in 0..5000 {
            let mut signed = || rng.unit() * 2.0 - 1.0;
            let reach = 360.0 * 1e-8f64.powf(signed().abs());
            let longitude = (signed() * 190.0).clamp(-LONGITUDE_MAX, LONGITUDE_MAX);
            let centre = Point { longitude, latitude: (signed() * 90.0).clamp(-LATITUDE_MAX, LATITUDE_MAX) };
            let hash = encode(Point {
                longitude: (centre.longitude + signed() * reach + 180.0).rem_euclid(360.0) - 180.0,
                latitude: (centre.latitude + signed() * reach).clamp(-LATITUDE_MAX, LATITUDE_MAX),
            });
            let distance = centre.distance(Point::from_score(hash));
            for radius_m in [0.5, 0.999, 1.0, 1.001, 2.0].map(|factor| factor * distance) {
                assert_eq!(Circle::new(centre, radius_m).contains(hash), distance <= radius_m, "{centre:?} {hash}");
            }
            let ranges = cover(centre, distance);
            assert!(ranges.iter().any(|range| range.contains(&(hash as u64))), "{centre:?} {hash}");
            assert!(ranges.len() <= 49);
        }
    }
}
