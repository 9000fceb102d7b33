//! `Debug` for handles: one short line, which an application can log.

/// Implements `Debug` for a struct. It shows only the named fields.
macro_rules! debug_fields {
    ($name:ident $(<$parameter:ident>)?: $($field:ident),*) => {
        impl$(<$parameter>)? std::fmt::Debug for $name$(<$parameter>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), &self.$field))*
                    .finish_non_exhaustive()
            }
        }
    };
}

pub(crate) use debug_fields;
