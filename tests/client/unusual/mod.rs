//! Old, faulty and hostile servers, broken environments, and the bugs of other clients.

mod broken_environment;
mod hostile;
mod missing_operations;
mod older_replies;
mod regressions;
mod unusual_replies;
