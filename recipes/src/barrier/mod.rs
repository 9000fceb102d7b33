//! Barriers: one that is closed and opened, one that members enter and leave together, and a
//! countdown latch.

mod countdown;
mod double;
mod entrance;
mod gate;
mod inside;

pub use countdown::CountdownLatch;
pub use double::DoubleBarrier;
pub use gate::Barrier;
pub use inside::Inside;
