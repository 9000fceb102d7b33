//! Measures znode: a load generator (`bench`), a comparison with other clients and servers
//! (`compare` with its `driver`), and instruction counts (`instructions`).

mod figure;

pub use figure::Figure;

/// Any error that ends a measurement.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
