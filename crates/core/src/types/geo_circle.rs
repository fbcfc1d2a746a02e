//! Decides for most points whether they lie within a radius, without trigonometric functions.

use std::f64::consts::FRAC_PI_2;

use super::geo::{EARTH_RADIUS_M, Point};

/// Far more than the rounding errors of `Point::distance`.
const MARGIN: f64 = 1e-9;

/// A circle on the globe.
pub struct Circle {
    centre: Point,
    cos_latitude: f64,
    /// The haversine of the angle between the centre and the edge.
    edge: f64,
}

impl Circle {
    /// The circle of this radius in metres.
    pub fn new(centre: Point, radius: f64) -> Circle {
        let edge = (radius / (2.0 * EARTH_RADIUS_M)).min(FRAC_PI_2).sin().powi(2);
        Circle { centre, cos_latitude: centre.latitude.to_radians().cos(), edge }
    }

    /// Whether the point is inside. None if only its exact distance can tell.
    #[inline]
    pub fn contains(&self, point: Point) -> Option<bool> {
        let half = |a: f64, b: f64| (b.to_radians() - a.to_radians()).abs() / 2.0;
        let u = half(self.centre.latitude, point.latitude);
        let v = half(self.centre.longitude, point.longitude);
        let haversine = |u: f64, v: f64, cos: f64| u * u + self.cos_latitude * cos * v * v;
        // The sine of x lies between x - x^3/6 and x, and a cosine changes by less than its argument.
        let sin_min = |x: f64| (x - x * x * x * (1.0 / 6.0)).max(0.0);
        if haversine(sin_min(u), sin_min(v), (self.cos_latitude - 2.0 * u).max(0.0)) > self.edge * (1.0 + MARGIN) {
            return Some(false);
        }
        (haversine(u, v, self.cos_latitude + 2.0 * u) < self.edge * (1.0 - MARGIN)).then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn every_answer_agrees_with_the_exact_distance() {
        let (mut rng, mut answered) = (Rng::new(1), 0);
        for _ in 0..100_000 {
            let centre = rng.below(1 << 52);
            let bits = 1 + rng.below(52);
            let other = centre ^ rng.below(1 << bits);
            let (centre, point) = (Point::from_score(centre as f64), Point::from_score(other as f64));
            let distance = centre.distance(point);
            for factor in [0.0, 0.5, 0.999, 1.0 - 1e-15, 1.0, 1.001, 2.0, 1e9] {
                if let Some(is_inside) = Circle::new(centre, distance * factor).contains(point) {
                    assert_eq!(is_inside, distance <= distance * factor, "{centre:?} {point:?} {factor}");
                    answered += 1;
                }
            }
        }
        assert!(answered > 450_000, "{answered}");
    }
}
