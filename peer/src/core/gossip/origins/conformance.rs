//! Runs the cases of missed broadcasts. Their file explains the steps.

use bytes::Bytes;
use coterie_common::Address;
use coterie_common::wire::message::RumorId;

use super::*;

#[test]
fn origins_meet_every_case() {
    let cases: Vec<_> =
        include_str!("../../../../tests/conformance/broadcasts.txt").split("\ncase ").skip(1).collect();
    assert!(!cases.is_empty());
    cases.into_iter().for_each(play);
}

fn play(case: &str) {
    let (name, steps) = case.split_once('\n').unwrap();
    let mut sender =
        MemberId { address: Address::new([127, 0, 0, 1].into(), 7002), incarnation: Incarnation(3) };
    let (mut origins, mut now, mut is_offered, mut is_arriving) =
        (Origins::default(), Instant::START, false, false);
    origins.handle_admission(now, Incarnation(9));
    for step in steps.lines() {
        let mut words = step.split(' ');
        let verb = words.next().unwrap();
        match (verb, &words.map(|word| word.parse().unwrap()).collect::<Vec<u64>>()[..]) {
            ("origin", &[number]) => sender.incarnation = Incarnation(number),
            ("stated", &[low, high]) => {
                origins.set_head(now, sender, Head::new(sender, Span { low, high }, None));
            }
            ("rumor", &[sequence, age_ms]) => {
                let (MemberId { address: origin, incarnation }, content) = (sender, Bytes::new());
                let id = RumorId::of(origin, incarnation, sequence, &content);
                let rumor = Rumor { id, origin, incarnation, sequence, via: None, content, proof: None };
                origins.insert(now, &rumor, SentAt::new(now, age_ms));
            }
            ("expired", &[sequence, age_ms]) => {
                origins.record_expired(now, sender, Expired { sequence, age_ms });
            }
            ("offered", []) => is_offered = true,
            ("arriving", []) => is_arriving = true,
            ("after", &[millis, expected]) => {
                let mut missed = 0;
                for _ in 0..millis / 1000 {
                    now = now + Duration::from_secs(1);
                    missed +=
                        origins.poll_missed(now, |_, _| is_offered, |_| is_arriving).map_or(0, |it| it.count);
                }
                assert_eq!(missed, expected, "{name}: {step}");
            }
            _ => panic!("unknown step {step:?}"),
        }
    }
}
