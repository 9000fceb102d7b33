use znode::Outcome;
use znode_recipes::LockError;

type Error = Box<dyn std::error::Error + Send + Sync>;

fn may_have_deposited(error: &Error) -> bool {
    error.downcast_ref::<LockError>().is_some_and(|error| error.outcome() == Outcome::Unknown)
}
