//! Converts the streets, parks and water to map coordinates, which are decimetres from the north-west corner.

use serde::Deserialize;
use serde_json::json;

use crate::city::{DamagedExtract, Point, STREETS};

/// Where decimetres are counted from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    corner: Point,
}

impl Frame {
    /// Decimetres east and south of the corner.
    #[expect(clippy::cast_possible_truncation, reason = "distances in a city")]
    pub(crate) fn place(self, point: Point) -> (i32, i32) {
        let aside = Point {
            lon: point.lon,
            lat: self.corner.lat,
        };
        let below = Point {
            lon: self.corner.lon,
            lat: point.lat,
        };
        let east_m = self.corner.distance_m(aside) * (point.lon - self.corner.lon).signum();
        let south_m = self.corner.distance_m(below) * (self.corner.lat - point.lat).signum();
        (
            (east_m * 10.0).round() as i32,
            (south_m * 10.0).round() as i32,
        )
    }
}

/// The bundled extract, drawn.
pub(crate) struct Streets {
    frame: Frame,
    json: String,
}

#[derive(Deserialize)]
struct Extract {
    attribution: String,
    bbox: [f64; 4],
    ways: Vec<(String, Option<String>, Vec<[f64; 2]>)>,
    eateries: Vec<(String, f64, f64)>,
    /// Closed outlines. An outline inside another one is a hole.
    parks: Vec<Vec<[f64; 2]>>,
    water: Vec<Vec<[f64; 2]>>,
}

impl Streets {
    pub(crate) fn helsinki() -> Result<Self, DamagedExtract> {
        let extract: Extract = serde_json::from_str(STREETS)?;
        let [west, south, east, north] = extract.bbox;
        let corner = Point {
            lon: west,
            lat: north,
        };
        let frame = Frame { corner };
        let place = |lon, lat| frame.place(Point { lon, lat });
        let line = |points: &Vec<[f64; 2]>| -> Vec<i32> {
            let points = points.iter().flat_map(|&[lon, lat]| {
                let (x, y) = place(lon, lat);
                [x, y]
            });
            points.collect()
        };
        let ways = extract.ways.iter();
        let ways = ways.map(|(class, name, points)| json!([class, name, line(points)]));
        let eateries = extract.eateries.iter();
        let eateries = eateries.map(|(_, lon, lat)| place(*lon, *lat));
        let document = json!({
            "attribution": extract.attribution,
            "bbox": extract.bbox,
            "size": place(east, south),
            "ways": ways.collect::<Vec<_>>(),
            "eateries": eateries.collect::<Vec<_>>(),
            "parks": extract.parks.iter().map(line).collect::<Vec<_>>(),
            "water": extract.water.iter().map(line).collect::<Vec<_>>(),
        });
        Ok(Self {
            frame,
            json: document.to_string(),
        })
    }

    pub(crate) fn frame(&self) -> Frame {
        self.frame
    }

    pub(crate) fn into_json(self) -> String {
        self.json
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_on_the_map_lies_within_its_size() {
        let streets = Streets::helsinki().unwrap();
        let document: serde_json::Value = serde_json::from_str(&streets.json).unwrap();
        let size = |axis: usize| document["size"][axis].as_i64().unwrap();
        assert!((9_000..11_000).contains(&size(0)) && (16_000..17_000).contains(&size(1)));
        let list = |name: &str| document[name].as_array().unwrap().iter();
        let ways = list("ways").map(|way| &way[2]);
        for way in ways.chain(list("parks")).chain(list("water")) {
            for (place, value) in way.as_array().unwrap().iter().enumerate() {
                let value = value.as_i64().unwrap();
                assert!((-20..=size(place % 2) + 20).contains(&value), "{way}");
            }
        }
        let corner = streets.frame.corner;
        assert_eq!(streets.frame.place(corner.shifted_m(10.0, -25.0)).1, 250);
        assert!((99..=101).contains(&streets.frame.place(corner.shifted_m(10.0, 0.0)).0));
    }
}
