//! Limits a record of instances to what cluster version 5 can store.

use std::sync::Arc;

use coterie_common::base::limits::INSTANCE_BYTES_MAX;
use coterie_common::{Feature, ServiceError, ServiceInstance, find_instance};

use crate::core::record_sender::{Form, ItemErrors};

/// Returns the lowest form that has all of `instances`.
pub(super) fn lowest_form(instances: &[Arc<ServiceInstance>]) -> Form {
    let is_extended = instances.iter().any(|it| it.version().supports(Feature::ConsulFields));
    if is_extended { Form::Tentative } else { Form::Basic }
}

/// Returns the record for `given`, and the errors of the instances that it cannot express.
///
/// As after a refusal by the seeds, such an instance keeps the definition that the catalog has `shown`.
pub(super) fn record(
    given: &[Arc<ServiceInstance>],
    shown: &[Arc<ServiceInstance>],
) -> (Vec<Arc<ServiceInstance>>, ItemErrors) {
    let (mut record, mut errors) = (Vec::new(), ItemErrors::new());
    for instance in given {
        let Some(feature) = missing_feature(instance) else {
            record.push(instance.without_extension());
            continue;
        };
        let detail = format!("{feature} cluster version 6; upgrade the seeds and run `coterie upgrade`");
        errors.insert(instance.id.clone(), ServiceError::NeedsUpgrade(detail));
        // A larger definition could exceed the member's limit, and the seeds would ignore the whole record.
        let earlier = find_instance(shown, &instance.id)
            .filter(|it| missing_feature(it).is_none() && it.size() <= instance.size());
        record.extend(earlier.map(|it| it.after_refusal_of(instance).without_extension()));
    }
    (record, errors)
}

/// Names what `instance` cannot do without. Release 0.2.0 accepted a spelling and dropped it, so that is no error.
fn missing_feature(instance: &Arc<ServiceInstance>) -> Option<&'static str> {
    if instance.service.contains(['_', '.']) {
        Some("a name with `_` or `.` needs")
    } else if instance.consul.as_ref().is_some_and(|it| !it.tagged_addresses.is_empty()) {
        Some("tagged addresses need")
    } else if instance.without_extension().size() > INSTANCE_BYTES_MAX {
        Some("an instance above 8 KiB needs")
    } else {
        None
    }
}
