use znode_recipes::Queue;

fn mails(supervisor: &znode::Supervisor) -> Queue {
    let failed = Queue::supervised(supervisor, "/queues/mail-failed");
    Queue::supervised(supervisor, "/queues/mail").with_dead_letters(&failed, 20)
}
