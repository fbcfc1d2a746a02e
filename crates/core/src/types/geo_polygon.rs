//! The area of GEOSEARCH BYPOLYGON.

use super::geo::{Point, Shape};

/// The vertices of a polygon. Its edges are straight in the plane of longitude and latitude.
#[derive(Clone, Debug)]
pub struct Polygon(pub Vec<Point>);

impl Polygon {
    /// The centre of the vertices on the sphere, from which distances are measured, and a circle around it that encloses
    /// the polygon.
    pub fn bounds(&self) -> (Point, Shape) {
        let [x, y, z] = self.0.iter().fold([0.0; 3], |[x, y, z]: [f64; 3], vertex| {
            let longitude = vertex.longitude.to_radians();
            let latitude = vertex.latitude.to_radians();
            [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
        });
        // `f64::hypot` would require glibc 2.35.
        let distance_from_axis = (x * x + y * y).sqrt();
        // The centre must lie within a cell of the grid, which excludes its upper bounds.
        let centre = Point {
            longitude: y.atan2(x).to_degrees().min(180.0 - 1e-9),
            latitude: z.atan2(distance_from_axis).to_degrees(),
        };
        let reach =
            |of: fn(&Point) -> f64| self.0.iter().map(|vertex| (of(vertex) - of(&centre)).abs()).fold(0.0, f64::max);
        // No point is farther than the path along a parallel and a meridian, and no degree is longer than this.
        const DEGREE_METRES: f64 = 111_300.0;
        let degrees = reach(|point| point.longitude) + reach(|point| point.latitude);
        let latitude = centre.latitude.clamp(-85.051_128_7, 85.051_128_7);
        (
            Point { latitude, ..centre },
            Shape::Circle((degrees + (latitude - centre.latitude).abs()) * DEGREE_METRES + 1.0),
        )
    }

    /// Whether a ray from the point crosses an odd number of edges.
    pub fn contains(&self, point: Point) -> bool {
        let is_crossed = |(a, b): &(&Point, &Point)| {
            let fraction = || (point.latitude - a.latitude) / (b.latitude - a.latitude);
            (a.latitude > point.latitude) != (b.latitude > point.latitude)
                && point.longitude < a.longitude + fraction() * (b.longitude - a.longitude)
        };
        self.0.iter().zip(self.0.iter().cycle().skip(1)).filter(is_crossed).count() % 2 == 1
    }
}
