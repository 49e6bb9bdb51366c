//! What a declaration of a health warning states, and the texts that follow from it.

use std::borrow::Cow;
use std::fmt::Display;

use crate::Role;

/// What all health warnings of one kind share. Other crates can use only the declared kinds.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kind {
    /// The start of the warning's text. A word between asterisks stands for the name that [`Kind::about`] takes.
    pub key: &'static str,
    /// The nodes that raise the warning.
    pub nodes: Nodes,
    /// The readers that may see the text after the key.
    pub detail: Detail,
    /// What is wrong, in Markdown.
    pub meaning: &'static str,
    /// What an operator should do, in Markdown.
    pub remedy: &'static str,
    /// Whether the warning is logged without delay, and only once while it lasts. By default it is not.
    pub is_urgent: bool,
    /// Whether `coterie doctor` fails while a seed has the warning. By default it does.
    pub fails_doctor: bool,
}

/// The nodes that raise a kind of warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// Only seeds.
    Seeds,
    /// Only peers.
    Peers,
    /// Seeds and peers.
    All,
}

/// The readers that may see the detail of a warning. The node's own log always has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Every reader of the cluster. The detail must never quote a command or a file's content.
    Public,
    /// `Public` on a seed, and `Private` on a peer. The seeds count the members whose texts are equal.
    PublicOnSeeds,
    /// No reader.
    Private,
    /// No reader. Readers see this clause after the key.
    Replaced(&'static str),
}

/// A kind of warning, together with the thing that it is about if its key names one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub(super) kind: &'static Kind,
    /// The key in the node's own log, which identifies the warning.
    pub(super) key: Cow<'static, str>,
    /// The key for readers, if it differs.
    public_key: Option<String>,
}

impl Kind {
    pub(super) const fn new(
        key: &'static str,
        nodes: Nodes,
        detail: Detail,
        meaning: &'static str,
        remedy: &'static str,
    ) -> Self {
        Kind { key, nodes, detail, meaning, remedy, is_urgent: false, fails_doctor: true }
    }

    /// Returns the warning about one of several things, such as a seed. Every reader may see `name`.
    pub fn about(&'static self, name: impl Display) -> Warning {
        Warning { kind: self, key: self.key_with(name).into(), public_key: None }
    }

    /// Like `about`, for a `name` that may hold a secret. Readers see `public_name` in its place.
    pub fn about_private(&'static self, name: impl Display, public_name: &str) -> Warning {
        Warning { public_key: Some(self.key_with(public_name)), ..self.about(name) }
    }

    /// Returns the remedy for a terminal. Each link becomes its text and the path of its page.
    pub fn plain_remedy(&self) -> String {
        let (mut plain, mut rest) = (String::new(), self.remedy);
        while let Some((before, link)) = rest.split_once('[')
            && let Some((text, link)) = link.split_once("](")
            && let Some((target, after)) = link.split_once(')')
        {
            let page = target.split_once('#').map_or(target, |(page, _)| page);
            let page = page.strip_prefix("../").map_or_else(|| format!("reference/{page}"), str::to_owned);
            plain += &format!("{before}{text} (docs/{page})");
            rest = after;
        }
        plain + rest
    }

    /// Returns the parts of the key before and after the name, if it has one.
    pub(super) fn around_name(&self) -> Option<(&'static str, &'static str)> {
        let (before, rest) = self.key.split_once('*')?;
        Some((before, rest.split_once('*')?.1))
    }

    pub(super) fn key_with(&self, name: impl Display) -> String {
        debug_assert!(self.around_name().is_some(), "`{}` takes no name", self.key);
        let (before, after) = self.around_name().unwrap_or((self.key, ""));
        format!("{before}{name}{after}")
    }
}

impl From<&'static Kind> for Warning {
    #[inline]
    fn from(kind: &'static Kind) -> Self {
        Warning { kind, key: Cow::Borrowed(kind.key), public_key: None }
    }
}

impl Warning {
    /// Returns the key as the node's own log has it.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the text for the node's own log.
    pub fn own_text(&self, detail: &str) -> String {
        format!("{}: {detail}", self.key)
    }

    /// Returns the text that a node with `role` shows to every reader.
    pub fn public_text(&self, role: Role, detail: &str) -> String {
        let key = self.public_key.as_deref().unwrap_or(&self.key);
        match self.kind.detail {
            Detail::Public => format!("{key}: {detail}"),
            Detail::PublicOnSeeds if role == Role::Seed => format!("{key}: {detail}"),
            Detail::PublicOnSeeds | Detail::Private => key.to_owned(),
            Detail::Replaced(clause) => format!("{key}, {clause}"),
        }
    }

    /// Returns the text for a seed's status. Programs split it at the first colon, so it has a detail even if that is private.
    pub(super) fn status_text(&self, detail: &str) -> String {
        let text = self.public_text(Role::Seed, detail);
        match self.kind.detail {
            Detail::Public | Detail::PublicOnSeeds => text,
            Detail::Private | Detail::Replaced(_) => format!("{text}: see the seed's log"),
        }
    }
}
