//! The serialized forms of an instance.
//!
//! The binary form is positional and released. The fields of version 6 therefore travel in a fourth variant of the health,
//! and an instance without them keeps its released bytes. JSON omits the fields of Consul's API, and its
//! reader ignores the reason.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Health, ServiceInstance};
use crate::base::binary::encoded_size;
use crate::state::service::consul_fields::ConsulFields;

/// The released fields, in their order.
#[derive(Serialize, Deserialize)]
#[serde(rename = "ServiceInstance")]
struct Fields<'a, H> {
    id: Cow<'a, str>,
    service: Cow<'a, str>,
    port: u16,
    address: Option<Cow<'a, str>>,
    tags: Cow<'a, [String]>,
    metadata: Cow<'a, BTreeMap<String, String>>,
    weight: u16,
    health: H,
    is_draining: bool,
}

impl<'a, H> Fields<'a, H> {
    fn of(instance: &'a ServiceInstance, health: H) -> Self {
        Fields {
            id: instance.id.as_str().into(),
            service: instance.service.as_str().into(),
            port: instance.port,
            address: instance.address.as_deref().map(Cow::Borrowed),
            tags: instance.tags.as_slice().into(),
            metadata: Cow::Borrowed(&instance.metadata),
            weight: instance.weight,
            health,
            is_draining: instance.is_draining,
        }
    }

    fn into_instance(self, split: impl FnOnce(H) -> (Health, Extension<'a>)) -> ServiceInstance {
        let (health, Extension { consul, reason }) = split(self.health);
        ServiceInstance {
            id: self.id.into_owned(),
            service: self.service.into_owned(),
            port: self.port,
            address: self.address.map(Cow::into_owned),
            tags: self.tags.into_owned(),
            metadata: self.metadata.into_owned(),
            weight: self.weight,
            health,
            is_draining: self.is_draining,
            reason: reason.map(Cow::into_owned),
            consul,
        }
    }
}

/// The health in the binary form. The first three variants are those of [`Health`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "Health", rename_all = "snake_case")]
enum BinaryHealth<'a> {
    Healthy,
    Degraded,
    Unhealthy,
    Extended(Health, Extension<'a>),
}

/// The fields of version 6.
#[derive(Default, Serialize, Deserialize)]
struct Extension<'a> {
    consul: Option<Arc<ConsulFields>>,
    reason: Option<Cow<'a, str>>,
}

#[derive(Serialize)]
struct Readable<'a> {
    #[serde(flatten)]
    fields: Fields<'a, Health>,
    reason: &'a str,
}

pub(super) fn size_without_reason(instance: &ServiceInstance) -> usize {
    encoded_size(&Fields::of(instance, BinaryHealth::of(instance, None)))
}

impl<'a> BinaryHealth<'a> {
    fn of(instance: &ServiceInstance, reason: Option<&'a str>) -> Self {
        match instance.health {
            health if instance.consul.is_some() || reason.is_some() => {
                let extension =
                    Extension { consul: instance.consul.clone(), reason: reason.map(Cow::Borrowed) };
                BinaryHealth::Extended(health, extension)
            }
            Health::Healthy => BinaryHealth::Healthy,
            Health::Degraded => BinaryHealth::Degraded,
            Health::Unhealthy => BinaryHealth::Unhealthy,
        }
    }

    fn split(self) -> (Health, Extension<'a>) {
        match self {
            BinaryHealth::Healthy => (Health::Healthy, Extension::default()),
            BinaryHealth::Degraded => (Health::Degraded, Extension::default()),
            BinaryHealth::Unhealthy => (Health::Unhealthy, Extension::default()),
            BinaryHealth::Extended(health, extension) => (health, extension),
        }
    }
}

impl Serialize for ServiceInstance {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (serializer.is_human_readable(), self.reason.as_deref()) {
            (true, None) => Fields::of(self, self.health).serialize(serializer),
            (true, Some(reason)) => {
                Readable { fields: Fields::of(self, self.health), reason }.serialize(serializer)
            }
            (false, reason) => Fields::of(self, BinaryHealth::of(self, reason)).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ServiceInstance {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            Ok(Fields::deserialize(deserializer)?.into_instance(|health| (health, Extension::default())))
        } else {
            Ok(Fields::deserialize(deserializer)?.into_instance(BinaryHealth::split))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::binary::{from_bytes, to_bytes};

    #[test]
    fn only_the_binary_form_has_the_fields_of_consul() {
        let basic = ServiceInstance::new("web", 80).with_health(Health::Degraded);
        let consul = ConsulFields { spelling: Some("Web".to_owned()), ..ConsulFields::default() };
        let extended = ServiceInstance { consul: Some(consul.into()), ..basic.clone() };
        assert_eq!(from_bytes::<ServiceInstance>(&to_bytes(&extended)).unwrap(), extended);
        let json = serde_json::to_string(&extended).unwrap();
        assert_eq!(serde_json::from_str::<ServiceInstance>(&json).unwrap(), basic);
    }
}
