//! Instances, and a catalog that Python converts one service at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie::{Advertisement, Endpoint, Epoch, Health, ServiceInstance};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::errors::{integer, invalid};
use crate::view::{Id, export_id, import_id, require_id};

pub(crate) fn health_of(value: &Bound<'_, PyAny>) -> PyResult<Health> {
    let name = value.extract::<String>().unwrap_or_default();
    let known =
        [Health::Healthy, Health::Degraded, Health::Unhealthy].into_iter().find(|it| it.to_string() == name);
    known.ok_or_else(|| {
        invalid(format!(r#"invalid health {value:?}: pass "healthy", "degraded" or "unhealthy""#))
    })
}

fn text(value: &Bound<'_, PyAny>, what: &str) -> PyResult<String> {
    if !value.is_instance_of::<PyString>() {
        return Err(PyTypeError::new_err(format!(
            "an instance has the {what} {value:?}; convert it with `str`"
        )));
    }
    value
        .extract()
        .map_err(|_| invalid(format!("an instance has the {what} {value:?}, which is not valid Unicode")))
}

/// Converts a `coterie.ServiceInstance`, without its reason. The crate checks the values.
pub(crate) fn instance_of(source: &Bound<'_, PyAny>) -> PyResult<ServiceInstance> {
    let field = |name| source.getattr(name);
    let port = integer(&field("port")?, "port", "pass an integer from 1 to 65535, or 0 for none")?;
    let mut instance = ServiceInstance::new(text(&field("service")?, "service")?, port);
    instance.id = text(&field("id")?, "ID")?;
    instance.address =
        Some(field("address")?).filter(|it| !it.is_none()).map(|it| text(&it, "address")).transpose()?;
    instance.tags = field("tags")?.try_iter()?.map(|tag| text(&tag?, "tag")).collect::<PyResult<_>>()?;
    for pair in field("metadata")?.call_method0("items")?.try_iter()? {
        let (key, value) = pair?.extract()?;
        instance.metadata.insert(text(&key, "metadata key")?, text(&value, "metadata value")?);
    }
    instance.weight = integer(&field("weight")?, "weight", "pass an integer from 1 to 65535")?;
    instance.health = health_of(&field("health")?)?;
    instance.is_draining = field("is_draining")?.is_truthy()?;
    Ok(instance)
}

/// The fields of a `coterie.ServiceInstance`, in their order.
type InstanceFields<'a> = (
    &'a str,
    u16,
    &'a str,
    Option<&'a str>,
    &'a [String],
    &'a BTreeMap<String, String>,
    u16,
    String,
    bool,
    Option<&'a str>,
);

/// The member, the instance, and whether the member is draining.
type EndpointFields<'a> = (Id, InstanceFields<'a>, bool);

fn export_endpoint(endpoint: &Endpoint) -> EndpointFields<'_> {
    let it = &*endpoint.instance;
    let (address, health, reason) = (it.address.as_deref(), it.health.to_string(), it.reason.as_deref());
    let instance = (
        &*it.service,
        it.port,
        &*it.id,
        address,
        &*it.tags,
        &it.metadata,
        it.weight,
        health,
        it.is_draining,
        reason,
    );
    (export_id(endpoint.member), instance, endpoint.is_member_draining)
}

/// An immutable snapshot, so a forked child can read it too.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Catalog(pub(crate) Arc<coterie::Catalog>);

#[pymethods]
impl Catalog {
    /// Rebuilds a pickled catalog. Each endpoint has a `coterie.ServiceInstance`.
    #[new]
    fn new(epoch: u64, endpoints: Vec<(Id, Bound<'_, PyAny>, bool)>) -> PyResult<Self> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (member, source, is_draining) in endpoints {
            let mut instance = instance_of(&source)?;
            instance.reason = source.getattr("reason")?.extract()?;
            members.entry((require_id(&member)?, is_draining)).or_default().push(instance);
        }
        let mut catalog = coterie::Catalog::default();
        for ((member, is_draining), instances) in members {
            catalog.set(member, Some(Advertisement { is_draining, ..Advertisement::default() }));
            catalog.set_instances(member, instances);
        }
        catalog.epoch = Epoch(epoch);
        Ok(Catalog(Arc::new(catalog)))
    }

    #[getter]
    fn epoch(&self) -> u64 {
        self.0.epoch.0
    }

    fn is_same(&self, other: &Catalog) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn has_same_endpoints(&self, other: &Catalog, service: &str) -> bool {
        self.0.has_same_endpoints(&other.0, service)
    }

    fn endpoint_names(&self) -> Vec<&str> {
        self.0.endpoint_names().collect()
    }

    fn endpoints(&self, service: &str) -> Vec<EndpointFields<'_>> {
        self.0.endpoints(service).iter().map(export_endpoint).collect()
    }

    fn endpoints_of(&self, member: Id) -> Vec<EndpointFields<'_>> {
        import_id(&member)
            .map_or_default(|member| self.0.endpoints_of(member).iter().map(export_endpoint).collect())
    }
}
