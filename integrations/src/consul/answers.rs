//! The rendered answers to reads. Proxies repeat the same few requests, and one change wakes all watchers of a service.

use std::collections::BTreeMap;

use bytes::Bytes;
use coterie_common::base::limits::CONSUL_ANSWERS_BYTES_MAX;

/// What an answer takes beside its request and its body, in bytes.
const ENTRY_BYTES: usize = 512;

/// The bodies of the answers by their subject `S`, and then by their request.
#[derive(Debug)]
pub(super) struct Answers<S> {
    bodies: BTreeMap<S, BTreeMap<String, Bytes>>,
    bytes: usize,
}

impl<S> Default for Answers<S> {
    fn default() -> Self {
        Answers { bodies: BTreeMap::new(), bytes: 0 }
    }
}

fn size(request: &str, body: &Bytes) -> usize {
    // The subject may be as long as the request.
    ENTRY_BYTES + 2 * request.len() + body.len()
}

impl<S: Ord> Answers<S> {
    pub(super) fn get(&self, subject: &S, request: &str) -> Option<Bytes> {
        self.bodies.get(subject)?.get(request).cloned()
    }

    /// Keeps an answer that `get` lacks. If there is no space for it, all others are dropped first.
    pub(super) fn insert(&mut self, subject: S, request: String, body: Bytes) {
        let size = size(&request, &body);
        if size > CONSUL_ANSWERS_BYTES_MAX {
            return;
        }
        if self.bytes + size > CONSUL_ANSWERS_BYTES_MAX {
            *self = Answers::default();
        }
        self.bytes += size;
        self.bodies.entry(subject).or_default().insert(request, body);
    }

    /// Drops the answers about `subject`.
    pub(super) fn remove(&mut self, subject: &S) {
        let removed = self.bodies.remove(subject).unwrap_or_default();
        self.bytes -= removed.iter().map(|(request, body)| size(request, body)).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_end_with_their_subject_and_stay_within_the_limit() {
        let (mut answers, body) = (Answers::default(), Bytes::from(vec![0; CONSUL_ANSWERS_BYTES_MAX / 3]));
        let kept = |answers: &Answers<u8>| [1, 2, 3, 4].map(|subject| answers.get(&subject, "a").is_some());
        (1..=2).for_each(|subject| answers.insert(subject, "a".to_owned(), body.clone()));
        answers.remove(&1);
        answers.insert(3, "a".to_owned(), body.clone());
        answers.insert(4, "a".to_owned(), vec![0; CONSUL_ANSWERS_BYTES_MAX].into());
        assert_eq!((kept(&answers), answers.get(&2, "b")), ([false, true, true, false], None));
        answers.insert(4, "a".to_owned(), body);
        assert_eq!(kept(&answers), [false, false, false, true]);
    }
}
