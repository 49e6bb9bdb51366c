//! This member's registered instances: services with an ID, an address, tags, metadata and a weight.

use std::sync::Arc;

use coterie_common::base::limits::HEALTH_REASON_BYTES_MAX;
use coterie_common::base::short_line::short_line;
use coterie_common::{Health, ServiceInstance, check_instance_totals};

use crate::error::Error;
use crate::member::LocalMember;
use crate::services::to_error;

impl LocalMember {
    /// Registers `instance`. It replaces any instance of this member with the same ID.
    ///
    /// Other members find it with [`Catalog::available_endpoints`](crate::Catalog::available_endpoints). A member may have
    /// several instances of a service, also at other addresses. The seeds remove them together with this member, and the
    /// member registers them again whenever it rejoins. The call waits until this member's [`catalog`](Self::catalog) shows
    /// the change, for at most 10 s.
    ///
    /// ```no_run
    /// # async fn example(member: coterie::LocalMember) -> Result<(), coterie::Error> {
    /// let canary = coterie::ServiceInstance::new("web", 8001).with_id("web-2").with_tag("canary").with_weight(5);
    /// member.register(canary).await?;
    /// for endpoint in member.catalog().available_endpoints("web") {
    ///     println!("{} {:?}", endpoint.authority(), endpoint.instance.tags);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::Usage`] if a field is invalid.
    /// - [`Error::Limit`] if the instance, this member's instances or the cluster's would exceed a limit or a quota.
    /// - [`Error::NotAllowed`] if the member's token does not allow the service or the address.
    /// - [`Error::Unsure`] if the change is not committed within 10 s, for example because there is no quorum.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// After `Unsure`, the member keeps the change and commits it as soon as it can. After the other
    /// errors, it keeps the instance that had the ID before, if there was one.
    ///
    /// # Cancellation
    ///
    /// After its first poll, the change continues even if the future is dropped.
    pub async fn register(&self, instance: ServiceInstance) -> Result<(), Error> {
        instance.check().map_err(to_error)?;
        let instance = Arc::new(instance);
        let id = &instance.id;
        let mut before = None;
        self.services()
            .update_instances(|own| before = own.insert(id.clone(), Arc::clone(&instance)))
            .map_err(to_error)?;
        let result = self.wait_for_instance(id).await;
        if matches!(result, Err(Error::Limit(_) | Error::NotAllowed(_))) {
            let restored = self.services().update_instances(|own| {
                // Another call may have replaced the instance meanwhile.
                if own.get(id) == Some(&instance) {
                    own.remove(id);
                    own.extend(before.map(|before| (id.clone(), before)));
                }
            });
            restored.map_err(to_error)?;
        }
        result
    }

    /// Checks the fields of `instance` and the limits of one member, as [`register`](Self::register) does before it asks
    /// the seeds. The call changes nothing.
    ///
    /// # Errors
    ///
    /// - [`Error::Usage`] if a field is invalid.
    /// - [`Error::Limit`] if the instance, or this member's instances with it, would exceed a limit.
    pub fn check_registration(&self, instance: &ServiceInstance) -> Result<(), Error> {
        instance.check().map_err(to_error)?;
        let mut own = self.services().desired_instances();
        own.insert(instance.id.clone(), Arc::new(instance.clone()));
        check_instance_totals(own.values().map(Arc::as_ref)).map_err(to_error)
    }

    /// Sets the health of this member's registered instance `id`. A call that changes nothing sends nothing.
    ///
    /// Health never affects membership. Each change is a Raft log entry, so damp a check that may flap.
    ///
    /// The call waits, and can be cancelled, as [`register`](Self::register) describes.
    ///
    /// # Errors
    ///
    /// [`Error::Usage`] if this member has no such instance, and otherwise as [`register`](Self::register).
    pub async fn set_instance_health(&self, id: &str, health: Health) -> Result<(), Error> {
        self.change_instance(id, |instance| *instance = instance.clone().with_health(health)).await
    }

    /// Like [`set_instance_health`](Self::set_instance_health), and says why the instance is not healthy.
    ///
    /// All members can read the first 64 bytes of `reason`. An empty one removes the earlier reason. A healthy instance
    /// has none.
    ///
    /// # Errors
    ///
    /// As [`set_instance_health`](Self::set_instance_health).
    pub async fn set_instance_health_with_reason(
        &self,
        id: &str,
        health: Health,
        reason: &str,
    ) -> Result<(), Error> {
        let has_reason = health != Health::Healthy && !reason.is_empty();
        let reason = has_reason.then(|| short_line(reason, HEALTH_REASON_BYTES_MAX));
        self.change_instance(id, |instance| (instance.health, instance.reason) = (health, reason)).await
    }

    /// Starts or ends maintenance mode for this member's registered instance `id` alone.
    ///
    /// The call waits, and can be cancelled, as [`register`](Self::register) describes.
    ///
    /// # Errors
    ///
    /// As [`set_instance_health`](Self::set_instance_health).
    pub async fn set_instance_draining(&self, id: &str, is_draining: bool) -> Result<(), Error> {
        self.change_instance(id, |instance| instance.is_draining = is_draining).await
    }

    /// Removes this member's registered instance `id`. It is not an error if there is none.
    ///
    /// The call waits, and can be cancelled, as [`register`](Self::register) describes.
    ///
    /// # Errors
    ///
    /// [`Error::Unsure`] or [`Error::Ended`], as for [`register`](Self::register).
    pub async fn deregister(&self, id: &str) -> Result<(), Error> {
        self.services().update_instances(|own| _ = own.remove(id)).map_err(to_error)?;
        self.wait_for_instance(id).await
    }

    async fn change_instance(
        &self,
        id: &str,
        change: impl FnOnce(&mut ServiceInstance),
    ) -> Result<(), Error> {
        let mut is_registered = false;
        let updated = self
            .services()
            .update_instances(|own| is_registered = own.get_mut(id).map(Arc::make_mut).map(change).is_some());
        updated.map_err(to_error)?;
        if !is_registered {
            return Err(Error::Usage(format!("this member has no instance {id:?}; register it first")));
        }
        self.wait_for_instance(id).await
    }

    async fn wait_for_instance(&self, id: &str) -> Result<(), Error> {
        self.wait_for_commit(self.services().instance_committed(id)).await
    }
}
