//! Points in time, with a type for each clock. Lengths of time are [`Duration`]s.

use core::fmt;
use core::ops::{Add, Sub};
use core::time::Duration;

use minicbor::{Decode, Encode};

/// Defines a point in time on one clock, which is encoded as its nanoseconds since the origin. All
/// arithmetic saturates, because messages contain times that a peer may have altered.
macro_rules! point_in_time {
    ($(#[$doc:meta])* pub struct $name:ident;) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
        #[cbor(transparent)]
        pub struct $name(u64);

        impl $name {
            /// The origin of the clock.
            pub const ZERO: Self = Self(0);
            /// A time that is never reached.
            pub const MAX: Self = Self(u64::MAX);

            /// Creates the time that is `nanos` nanoseconds after the origin.
            pub const fn from_nanos(nanos: u64) -> Self {
                Self(nanos)
            }

            /// Returns the nanoseconds since the origin.
            pub const fn as_nanos(self) -> u64 {
                self.0
            }
        }

        impl Add<Duration> for $name {
            type Output = Self;

            fn add(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(nanos(duration)))
            }
        }

        impl Sub<Duration> for $name {
            type Output = Self;

            fn sub(self, duration: Duration) -> Self {
                Self(self.0.saturating_sub(nanos(duration)))
            }
        }

        impl Sub for $name {
            type Output = Duration;

            fn sub(self, earlier: Self) -> Duration {
                Duration::from_nanos(self.0.saturating_sub(earlier.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}ns", self.0)
            }
        }
    };
}

point_in_time! {
    /// A point in time on the [monotonic clock](crate::Now::monotonic) of one replica. Its
    /// arithmetic saturates.
    pub struct Instant;
}

point_in_time! {
    /// A point in time on the [clock that stamps entries](crate::Now::cluster), whose origin is the
    /// Unix epoch. Its arithmetic saturates.
    pub struct ClusterTime;
}

/// Converts a duration to nanoseconds, saturating at the end of the range.
pub(crate) fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}
