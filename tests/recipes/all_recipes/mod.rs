//! What several or all recipes have in common, by subject.

mod calls;
mod connections;
mod limits;
mod nodes;
mod observability;
mod server_errors;
mod supervision;
