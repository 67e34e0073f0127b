//! `Debug` for the types of the other crates that cannot derive it.

/// Implements `Debug` with only the listed fields, for a type that contains closures, trait objects
/// or the application's types.
#[doc(hidden)]
#[macro_export]
macro_rules! impl_debug {
    ($name:ident $(<$($param:ident $(: $bound:path)?),+>)? $({ $($field:ident),+ })?) => {
        impl $(<$($param $(: $bound)?),+>)? core::fmt::Debug for $name $(<$($param),+>)? {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                f.debug_struct(stringify!($name))
                    $($(.field(stringify!($field), &self.$field))+)?
                    .finish_non_exhaustive()
            }
        }
    };
}
