//! Generates the couriers' positions in sending order, for the demo and for `floe demo --print`.
//!
//! Invariant: the same options always yield the same positions.

use serde_json::json;

use crate::{City, Courier, DemoOptions, Phase, Position};

/// An endless iterator that yields one position per courier for each simulated second.
pub struct Positions {
    city: City,
    fleet: Vec<Courier>,
    next: usize,
}

impl Positions {
    /// Every courier of the fleet at its start.
    ///
    /// # Panics
    /// Never: the bundled streets are tested.
    #[must_use]
    pub fn new(options: &DemoOptions) -> Self {
        let city = City::helsinki().expect("the bundled extract is tested");
        let courier = |id| Courier::new(&city, options.seed, id);
        Self {
            fleet: (0..options.couriers).map(courier).collect(),
            city,
            next: 0,
        }
    }

    /// The value that a customer sees: a courier's newest position, and the `route` ahead as pairs of latitude and longitude.
    pub(crate) fn for_customer(&self, position: &Position) -> String {
        let mut value = json!(position);

        // After the delivery, the courier's route belongs to the next customer.
        if position.phase != Phase::Delivered {
            let way = self.fleet[position.courier as usize].way_ahead(&self.city);
            value["route"] = way
                .iter()
                .map(|point| json!([point.lat, point.lon]))
                .collect();
        }
        value.to_string()
    }
}

impl Iterator for Positions {
    type Item = Position;

    /// `None` only without couriers.
    fn next(&mut self) -> Option<Position> {
        let couriers = self.fleet.len();
        let courier = self.fleet.get_mut(self.next)?;
        self.next = (self.next + 1) % couriers;
        Some(courier.step(&self.city))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn couriers_take_turns_and_count_their_own_positions() {
        let options = DemoOptions {
            couriers: 3,
            ..DemoOptions::default()
        };
        let turns = Positions::new(&options).take(7);
        let seen: Vec<_> = turns
            .map(|position| (position.courier, position.seq))
            .collect();
        assert_eq!(
            seen,
            [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (2, 1), (0, 2)]
        );
    }

    #[test]
    fn nobody_rides_without_couriers() {
        let options = DemoOptions {
            couriers: 0,
            ..DemoOptions::default()
        };
        assert_eq!(Positions::new(&options).next(), None);
    }
}
