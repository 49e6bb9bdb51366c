//! Compares the cost of a DNS answer for a large service with that for a small one. It starts no node.

use std::hint::black_box;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::state::service::{Advertisement, Catalog, Service};
use coterie_common::{Address, Incarnation, Instant, MemberId};
use coterie_integrations::dns::{Responder, Transport, service_ports, service_query};

use super::SERVICE;
use crate::{Results, Series};

/// The instances of the small service. They are more than a UDP answer holds, so both UDP answers are full.
const SMALL: u16 = 20;

/// The instances of the large service.
const LARGE: u16 = 1_000;

/// The number of samples of each service. The two alternate, so that a change of the machine's load affects both.
const SAMPLES: usize = 15;

/// The least number of records in the answers of one sample.
const SAMPLE_RECORDS: u32 = 1_000;

pub(super) fn measure(results: &mut Results) -> Result<(), Failure> {
    results.print_line(format_args!("\nan SRV answer for {LARGE} instances, and one for {SMALL}"));
    let responders = [LARGE, SMALL].map(|instances| Responder::for_catalog(Arc::new(catalog(instances))));
    let query = service_query(SERVICE);
    for (name, transport) in [("udp answer", Transport::Udp), ("tcp answer", Transport::Tcp)] {
        let records = responders.each_ref().map(|responder| {
            let ports = responder.respond(&query, transport).and_then(|answer| service_ports(&answer));
            ports.map_or(0, |ports| ports.len() as u32)
        });
        if records.contains(&0) {
            return Err(Failure::running(format!("a {name} has no records")));
        }
        let mut samples = [Vec::new(), Vec::new()];
        for service in [0, 1].into_iter().cycle().take(2 * SAMPLES) {
            let answers = SAMPLE_RECORDS.div_ceil(records[service]);
            let clock = Clock::start();
            for _ in 0..answers {
                black_box(responders[service].respond(black_box(&query), transport));
            }
            samples[service].push(clock.now().since(Instant::START) / answers);
        }
        let [large, small] = samples.map(|times| micros(Series::new(times).quantile(0.5)));
        let [large_records, small_records] = records.map(f64::from);
        let ratio = (large / large_records) / (small / small_records);
        let line = format_args!(
            "{name:<14} {large:.1} us for {large_records} records, and {small:.1} us for {small_records}: \
             {ratio:.2} times the cost per record"
        );
        let values = [
            ("large_us", large),
            ("large_records", large_records),
            ("small_us", small),
            ("small_records", small_records),
            ("ratio_per_record", ratio),
        ];
        results.add(name, line, &values);
    }
    Ok(())
}

fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

/// Returns a catalog with one healthy service. The text of every address has the same length, as has every record.
fn catalog(instances: u16) -> Catalog {
    let mut catalog = Catalog::default();
    for number in 0..instances {
        let ip = Ipv4Addr::new(10, 0, 100 + (number / 100) as u8, 100 + (number % 100) as u8);
        let incarnation = Incarnation(10_000 + u64::from(number));
        let member = MemberId { address: Address::new(ip.into(), 6001), incarnation };
        let services = [(SERVICE.to_owned(), Service { port: 8080, is_healthy: true })].into();
        catalog.set(member, Some(Advertisement { services, is_draining: false }));
    }
    catalog
}
