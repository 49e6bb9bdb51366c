//! The macro that defines a node's counters.

/// Defines the enum `Counter` from one `Variant "name" "description";` line per counter.
///
/// A counter's name must not change, because it appears in metrics and in a seed's status.
#[macro_export]
macro_rules! counters {
    ($($variant:ident $name:literal $description:literal;)*) => {
        /// An event that the node counts. A status lists only the counters that are above zero; metrics have all.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Counter {
            $(#[doc = $description] $variant,)*
        }

        impl Counter {
            /// Every counter.
            pub const ALL: &[Counter] = &[$(Counter::$variant),*];

            /// Returns the name under which the node reports the counter.
            pub fn name(self) -> &'static str {
                match self {
                    $(Counter::$variant => $name,)*
                }
            }

            /// Returns the counter's help text.
            pub fn description(self) -> &'static str {
                match self {
                    $(Counter::$variant => $description,)*
                }
            }

            /// Returns the counter that is reported as `name`, or `None` if this version does not have it.
            pub fn from_name(name: &str) -> Option<Counter> {
                Counter::ALL.iter().copied().find(|counter| counter.name() == name)
            }
        }
    };
}
