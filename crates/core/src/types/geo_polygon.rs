//! The area of GEOSEARCH BYPOLYGON.

use super::geo::{Point, Shape};

/// Just below the greatest latitude of the grid.
const LATITUDE_MAX: f64 = 85.051_128_7;

/// The vertices of a polygon. Its edges are straight in the plane of longitude and latitude.
#[derive(Clone, Debug)]
pub struct Polygon(pub Vec<Point>);

impl Polygon {
    /// The centre from which distances are measured, and a circle around it that encloses the polygon.
    pub fn bounds(&self) -> (Point, Shape) {
        let mut centre = self.centroid();
        // A centroid near a pole is outside the grid. Valkey then measures from the same point.
        if centre.latitude.abs() > LATITUDE_MAX {
            let longitude = self.midrange(|vertex| vertex.longitude);
            let latitude = self.midrange(|vertex| vertex.latitude);
            centre = Point { longitude, latitude };
        }
        // The centre must lie within a cell of the grid, which excludes its upper bounds.
        centre.longitude = centre.longitude.min(180.0 - 1e-9);
        centre.latitude = centre.latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX);
        let reach =
            |of: fn(&Point) -> f64| self.0.iter().map(|vertex| (of(vertex) - of(&centre)).abs()).fold(0.0, f64::max);
        // No point is farther than the path along a parallel and a meridian, and no degree is longer than this.
        const DEGREE_METRES: f64 = 111_300.0;
        let degrees = reach(|point| point.longitude) + reach(|point| point.latitude);
        (centre, Shape::Circle(degrees * DEGREE_METRES + 1.0))
    }

    /// The centre of the vertices on the sphere.
    fn centroid(&self) -> Point {
        let [x, y, z] = self.0.iter().fold([0.0; 3], |[x, y, z]: [f64; 3], vertex| {
            let longitude = vertex.longitude.to_radians();
            let latitude = vertex.latitude.to_radians();
            [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
        });
        // `f64::hypot` would require glibc 2.35.
        let distance_from_axis = (x * x + y * y).sqrt();
        Point { longitude: y.atan2(x).to_degrees(), latitude: z.atan2(distance_from_axis).to_degrees() }
    }

    /// The middle between the least and the greatest value of one coordinate of the vertices.
    fn midrange(&self, coordinate: fn(&Point) -> f64) -> f64 {
        let least = self.0.iter().map(coordinate).fold(f64::INFINITY, f64::min);
        let greatest = self.0.iter().map(coordinate).fold(f64::NEG_INFINITY, f64::max);
        least.midpoint(greatest)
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
