//! Maps the text of another node's warning to its declared kind. The messages of release 0.5.0 carry only texts.

use super::kind::{Detail, Kind};
use super::{ALL, HOOK_FAILING};

/// A health warning of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The kind, or `None` if only a later release declares it.
    pub kind: Option<&'static Kind>,
    /// The key, with the name in it.
    pub key: String,
    /// The thing that the warning is about, if its key names one.
    pub name: Option<String>,
    /// The whole text.
    pub text: String,
}

impl Received {
    /// Reads the `text` of a warning.
    pub fn new(text: &str) -> Self {
        let key = text.split_once(": ").map_or(text, |(key, _)| key);
        let (kind, name) = ALL.iter().copied().find_map(|kind| Some((kind, name_in(key, kind)?))).unzip();
        let name = name.filter(|name| !name.is_empty()).map(str::to_owned);
        Received { kind, key: key.to_owned(), name, text: text.to_owned() }
    }

    /// Returns whether this is the warning of `kind` about `name`.
    pub fn is_about(&self, kind: &Kind, name: &str) -> bool {
        self.kind == Some(kind) && self.name.as_deref() == Some(name)
    }
}

/// If `key` is of `kind`, returns the name in it. That is empty for a kind without a name.
fn name_in<'a>(key: &'a str, kind: &Kind) -> Option<&'a str> {
    let key = match kind.detail {
        Detail::Replaced(clause) => key.strip_suffix(clause)?.strip_suffix(", ")?,
        Detail::Public | Detail::PublicOnSeeds | Detail::Private => key,
    };
    match kind.around_name() {
        // The name of a hook is an option. Without that rule, the key would match warnings of a later release.
        Some(_) if *kind == HOOK_FAILING && !key.starts_with("--") => None,
        Some((before, after)) => key.strip_circumfix(before, after),
        None => (key == kind.key).then_some(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;
    use crate::health::warnings::Warning;

    #[test]
    fn public_text_of_each_kind_maps_back_to_it() {
        for &kind in ALL {
            let name =
                kind.around_name().map(|_| if *kind == HOOK_FAILING { "--on-event" } else { "[::1]:5" });
            let warning = name.map_or_else(|| Warning::from(kind), |name| kind.about(name));
            for role in [Role::Seed, Role::Peer] {
                let text = warning.public_text(role, "the disk is slow: so");
                let received = Received::new(&text);
                assert_eq!((received.kind, received.name.as_deref()), (Some(kind), name), "{text}");
                assert_eq!(received.text, text);
            }
        }
    }

    #[test]
    fn each_key_of_the_previous_release_has_its_kind() {
        for key in include_str!("keys-0.5.0.txt").lines() {
            assert_eq!(ALL.iter().filter(|kind| kind.key == key).count(), 1, "{key}");
        }
    }

    #[test]
    fn hook_is_recognised_by_its_option() {
        for text in ["--on-event is failing", "--on-event is failing: see the seed's log"] {
            assert!(Received::new(text).is_about(&HOOK_FAILING, "--on-event"), "{text}");
        }
        assert_eq!(Received::new("the disk is failing").kind, None);
    }

    #[test]
    fn warning_of_a_later_release_keeps_its_text() {
        let Received { kind, key, name, text } = Received::new("disk is on fire: since noon");
        assert_eq!(
            (kind, &*key, name, &*text),
            (None, "disk is on fire", None, "disk is on fire: since noon")
        );
    }
}
