//! The cluster's limits with and without large views, and the rejections that name them.

use coterie_common::base::limits::{
    ALL_INSTANCE_BYTES_MAX, INSTANCES_MAX, LARGE_ALL_INSTANCE_BYTES_MAX, LARGE_INSTANCES_MAX,
    LARGE_VIEW_BYTES_MAX, VIEW_BYTES_MAX,
};
use coterie_common::{RejectReason, Rejection};

/// The limits that large views raise.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) view_bytes: usize,
    pub(super) instances: usize,
    pub(super) instance_bytes: usize,
}

impl Limits {
    /// The limits before large views. They decide which entries of an old log were rejected.
    pub(super) const STANDARD: Limits = Limits {
        view_bytes: VIEW_BYTES_MAX,
        instances: INSTANCES_MAX,
        instance_bytes: ALL_INSTANCE_BYTES_MAX,
    };

    pub(super) const LARGE: Limits = Limits {
        view_bytes: LARGE_VIEW_BYTES_MAX,
        instances: LARGE_INSTANCES_MAX,
        instance_bytes: LARGE_ALL_INSTANCE_BYTES_MAX,
    };

    pub(super) fn too_many_instances(self) -> Rejection {
        Limits::exceeded(self.instances, "service instances")
    }

    pub(super) fn too_many_instance_bytes(self) -> Rejection {
        Limits::exceeded(self.instance_bytes, "bytes for all instances")
    }

    pub(super) fn exceeded(limit: usize, unit: &str) -> Rejection {
        Rejection::new(RejectReason::Limit, format!("the cluster would exceed the limit of {limit} {unit}"))
    }
}
