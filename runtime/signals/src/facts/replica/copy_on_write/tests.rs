//! Compares the shared collections with their standard library counterparts, cloning at every step.

use proptest::prelude::*;

use std::collections::BTreeMap;

use anthill_contracts::id::SignalId;

use super::*;

proptest! {
    #[test]
    fn they_act_like_plain_ones_and_copies_do_not_change(steps in prop::collection::vec((0..3_u8, 0..40_u8, 0..3_u8), 0..120)) {
        let (mut map, mut list) = (CowMap::<SignalId, u32>::default(), CowVec::default());
        let (mut plain_map, mut plain_list) = (BTreeMap::<SignalId, u32>::new(), Vec::new());
        let mut copies = Vec::new();
        for (step, (verb, high, low)) in (0..).zip(steps) {
            let id = SignalId::from_bytes((u128::from(high) << 114 | u128::from(low)).to_be_bytes());
            match verb {
                0 => {
                    map.remove(id);
                    plain_map.remove(&id);
                }
                1 => {
                    *map.get_or_default(id) += step;
                    *plain_map.entry(id).or_default() += step;
                }
                _ => prop_assert_eq!(
                    map.get_mut(id).map(std::mem::take),
                    plain_map.get_mut(&id).map(std::mem::take)
                ),
            }
            prop_assert_eq!(map.get(id), plain_map.get(&id));
            prop_assert!(map.starting_at(id).map(|(id, value)| (id, value)).eq(plain_map.range(id..)));
            list.push(step);
            plain_list.push(step);
            let place = usize::from(high) % list.len();
            list[place] += 1;
            plain_list[place] += 1;
            copies.push((map.clone(), plain_map.clone(), list.clone(), plain_list.clone()));
        }
        for (map, plain_map, list, plain_list) in copies {
            prop_assert_eq!((map.len(), list.len()), (plain_map.len(), plain_list.len()));
            prop_assert!(map.iter().copied().eq(plain_map) && list.iter().eq(&plain_list));
        }
    }
}
