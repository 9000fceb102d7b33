//! The limit of open files, for tests with hundreds of connections.

/// Lets this process open 4,096 files and sockets, or as many as the system allows. A shell on
/// macOS starts programs with a limit of 256. Never lowers the limit.
pub fn allow_many_open_files() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

        const WANTED: u64 = 4096;

        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let allowed = maximum.map_or(WANTED, |maximum| maximum.min(WANTED));
        if current.is_some_and(|current| current < allowed) {
            setrlimit(Resource::Nofile, Rlimit { current: Some(allowed), maximum }).unwrap();
        }
    }
}
