//! The paging cursor of a record list: the next offset of each partition that has more records.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use floe_client::{Offset, PartitionIndex};

/// Written as `0:1234-3:17`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor(pub(crate) BTreeMap<PartitionIndex, Offset>);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (partition, offset)) in self.0.iter().enumerate() {
            let before = if place == 0 { "" } else { "-" };
            write!(f, "{before}{partition}:{offset}")?;
        }
        Ok(())
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let place = |text: &str| {
            let (partition, offset) = text.split_once(':')?;
            let offset = offset.parse().ok().filter(|&offset: &i64| offset >= 0)?;
            Some((PartitionIndex(partition.parse().ok()?), Offset(offset)))
        };
        let places: Option<_> = text.split('-').map(place).collect();
        places
            .map(Self)
            .ok_or("invalid cursor; pass the 'next' value of the previous response unchanged")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_comes_back_as_it_went() {
        let places = [(0, 1234), (3, 17)];
        let places = places.map(|(partition, offset)| (PartitionIndex(partition), Offset(offset)));
        let cursor = Cursor(places.into());
        assert_eq!(cursor.to_string(), "0:1234-3:17");
        assert_eq!("0:1234-3:17".parse(), Ok(cursor));
        for bad in ["", "0", "0:-1", "x:1", "0:1-"] {
            assert!(bad.parse::<Cursor>().is_err(), "{bad}");
        }
    }
}
