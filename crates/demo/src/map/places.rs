//! The last known position of each courier that the map shows.

use super::streets::Frame;
use crate::city::Point;
use crate::{Phase, Position};

/// The maximum number of couriers on the map. If there are more, the map shows only every n-th courier.
const SHOWN_MAX: u32 = 5_000;

/// The sampling step n: the map shows every n-th courier, so that at most `SHOWN_MAX` couriers appear.
pub(super) fn stride(couriers: u32) -> u32 {
    couriers.div_ceil(SHOWN_MAX).max(1)
}

/// The last known position of each courier. The map's consumer group updates the positions, and the task that serves
/// the browsers reads them.
#[derive(Debug)]
pub(crate) struct CourierPositions {
    frame: Frame,
    stride: u32,
    couriers: Vec<Option<MapPoint>>,
    version: u64,
}

#[derive(Clone, Copy, Debug)]
struct MapPoint {
    x_dm: i32,
    y_dm: i32,
    phase: Phase,
    version: u64,
}

impl CourierPositions {
    pub(super) fn new(frame: Frame, couriers: u32) -> Self {
        let stride = stride(couriers);
        Self {
            frame,
            stride,
            couriers: vec![None; couriers.div_ceil(stride) as usize],
            version: 0,
        }
    }

    /// Updates a courier's position. Positions must arrive in log order.
    pub(crate) fn moved(&mut self, position: &Position) {
        if !position.courier.is_multiple_of(self.stride) {
            return;
        }
        let (x_dm, y_dm) = self.frame.place(Point {
            lon: position.lon,
            lat: position.lat,
        });
        let place = (position.courier / self.stride) as usize;
        if let Some(courier) = self.couriers.get_mut(place) {
            self.version += 1;
            *courier = Some(MapPoint {
                x_dm,
                y_dm,
                phase: position.phase,
                version: self.version,
            });
        }
    }

    /// Returns the couriers that have moved since the change counter was `version`, and the counter's current value.
    /// Each courier is given as `[courier, x, y, phase]`, with coordinates in decimetres.
    pub(super) fn changed_since(&self, version: u64) -> (Vec<[i64; 4]>, u64) {
        let known = (0..).step_by(self.stride as usize).zip(&self.couriers);
        let known = known.filter_map(|(courier, place)| Some((courier, place.as_ref()?)));
        let moved = known.filter(|(_, place)| place.version > version);
        let rows = moved.map(|(courier, place)| {
            let phase = match place.phase {
                Phase::ToRestaurant => 0,
                Phase::Waiting => 1,
                Phase::ToCustomer => 2,
                Phase::Delivered => 3,
            };
            [courier, place.x_dm.into(), place.y_dm.into(), phase]
        });
        (rows.collect(), self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::super::streets::Streets;
    use super::*;
    use crate::{DemoOptions, Positions};

    fn places(couriers: u32) -> (CourierPositions, impl Iterator<Item = Position>) {
        let frame = Streets::helsinki().unwrap().frame();
        let options = DemoOptions {
            couriers,
            ..DemoOptions::default()
        };
        (
            CourierPositions::new(frame, couriers),
            Positions::new(&options),
        )
    }

    #[test]
    fn only_those_who_moved_are_told() {
        let (mut places, mut positions) = places(3);
        positions
            .by_ref()
            .take(3)
            .for_each(|position| places.moved(&position));
        let (rows, version) = places.changed_since(0);
        assert_eq!(rows.iter().map(|row| row[0]).collect::<Vec<_>>(), [0, 1, 2]);
        places.moved(&positions.next().unwrap());
        let (rows, version) = places.changed_since(version);
        assert_eq!(rows.len(), 1);
        assert!(places.changed_since(version).0.is_empty());
    }

    #[test]
    fn of_a_large_fleet_every_nth_courier_is_shown() {
        assert_eq!((stride(1), stride(5_000), stride(5_001)), (1, 1, 2));
        let mut position = places(1).1.next().unwrap();
        let frame = Streets::helsinki().unwrap().frame();
        let mut places = CourierPositions::new(frame, 5_001);
        for courier in 0..5_001 {
            position.courier = courier;
            places.moved(&position);
        }
        let (rows, _) = places.changed_since(0);
        assert_eq!((rows.len(), rows[1][0], rows[2_500][0]), (2_501, 2, 5_000));
    }
}
