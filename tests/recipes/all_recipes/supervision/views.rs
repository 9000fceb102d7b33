//! The chroot, the default access control list and the compression of a recipe hold in every
//! session of a supervisor.
#![expect(deprecated, reason = "only the older streams combine two views")]

use znode::{Acl, Client, ConnectOptions, CreateMode, ErrorKind, Supervisor};
use znode_recipes::{AtomicValue, Queue, ShardedQueue, SimpleQueue};

use crate::fixture::{Fixture, Wire, soon, supervise};

struct Service {
    fixture: Fixture,
    supervisor: Supervisor,
    wire: Wire,
}

impl Service {
    async fn start() -> Self {
        let fixture = Fixture::start().await;
        let options = ConnectOptions::new().auth("digest", "billing:secret");
        let (supervisor, wire) = supervise(&fixture, options).await;
        soon(supervisor.client().create("/own", "", CreateMode::Persistent)).await.unwrap();
        Self { fixture, supervisor, wire }
    }

    /// Returns a client of the present session that writes private, compressed nodes.
    fn private(&self) -> Client {
        self.supervisor.client().with_default_acl(vec![Acl::creator_all()]).with_compression()
    }

    async fn lose_session(&self) {
        let session = self.supervisor.session();
        self.fixture.end_session(&session.client, &self.wire).await;
        soon(self.supervisor.next_session(session.generation)).await.unwrap();
    }
}

async fn assert_private(stranger: &Client, path: &str) {
    soon(stranger.sync("/")).await.unwrap();
    assert_eq!(
        soon(stranger.get_data(path)).await.unwrap_err().kind(),
        ErrorKind::NoAuth,
        "{path}"
    );
}

#[tokio::test]
async fn chained_items_and_dead_letters_keep_the_view_of_their_queue_in_a_later_session() {
    let service = Service::start().await;
    let stranger = service.fixture.connect().await;
    let [next, dead] = ["/next", "/dead"].map(|path| Queue::new(&service.private(), path));
    let orders = Queue::new(&service.supervisor.client(), "/orders").with_dead_letters(&dead, 1);
    soon(orders.put_all(["a", "b"])).await.unwrap();
    let mut orders = orders.supervised_deliveries(&service.supervisor);
    service.lose_session().await;
    soon(soon(orders.recv()).await.unwrap().unwrap().ack_and_put(&next, "card")).await.unwrap();
    soon(soon(orders.recv()).await.unwrap().unwrap().nack()).await.unwrap();
    for (path, data) in [("/next", "card"), ("/dead", "b")] {
        let item = soon(Queue::new(&service.private(), path).try_take()).await.unwrap().unwrap();
        assert_eq!(item.data(), data.as_bytes());
        assert_private(&stranger, item.path()).await;
    }
}

/// First the view is that of the recipes' client, and then that of the supervisor's handle.
#[tokio::test]
async fn supervised_streams_keep_the_view_of_their_recipe_in_every_session() {
    for is_of_recipe in [true, false] {
        let service = Service::start().await;
        let stranger = service.fixture.connect().await;
        let viewed = || service.private().with_chroot("/own").unwrap();
        let (client, supervisor) = if is_of_recipe {
            (viewed(), service.supervisor.clone())
        } else {
            let private = service.supervisor.with_default_acl(vec![Acl::creator_all()]);
            (service.supervisor.client(), private.with_compression().with_chroot("/own").unwrap())
        };
        let mut plain = Queue::new(&client, "/plain").supervised_deliveries(&supervisor);
        let mut sharded = ShardedQueue::new(&client, "/sharded").supervised_deliveries(&supervisor);
        let mut simple = SimpleQueue::new(&client, "/simple").supervised_items(&supervisor);
        let mut values = AtomicValue::new(&client, "/value").supervised_values(&supervisor);
        for round in ["first", "second"] {
            soon(Queue::new(&viewed(), "/plain").put(round)).await.unwrap();
            soon(ShardedQueue::new(&viewed(), "/sharded").put(round)).await.unwrap();
            soon(SimpleQueue::new(&viewed(), "/simple").put(round)).await.unwrap();
            soon(AtomicValue::new(&viewed(), "/value").set(round)).await.unwrap();
            for (deliveries, name) in [(&mut plain, "/plain"), (&mut sharded, "/sharded")] {
                let delivery = soon(deliveries.recv()).await.unwrap().unwrap();
                assert_eq!(delivery.data(), round.as_bytes());
                let claim = delivery.path().replacen(name, &format!("/own{name}-locks"), 1);
                assert_private(&stranger, &claim).await;
                soon(delivery.ack()).await.unwrap();
            }
            if round == "second" {
                assert!(soon(simple.recv()).await.unwrap().unwrap_err().is_session_over());
            }
            assert_eq!(soon(simple.recv()).await.unwrap().unwrap(), round.as_bytes());
            let value = soon(values.recv()).await.unwrap().unwrap();
            assert_eq!(value.as_deref(), Some(round.as_bytes()));
            service.lose_session().await;
        }
    }
}

#[tokio::test]
async fn chained_items_and_dead_letters_get_unset_settings_from_the_supervisor() {
    for (chroot, is_sharded) in [("", false), ("", true), ("/own", false), ("/own", true)] {
        let service = Service::start().await;
        let (stranger, client) = (service.fixture.connect().await, service.supervisor.client());
        let mut view = service.supervisor.with_default_acl(vec![Acl::creator_all()]);
        if !chroot.is_empty() {
            view = view.with_chroot(chroot).unwrap();
        }
        let view = view.with_compression();
        let [next, dead] = ["/next", "/dead"].map(|path| Queue::new(&client, path));
        let mut orders = if is_sharded {
            soon(ShardedQueue::new(&view.client(), "/orders").put_all(["a", "b"])).await.unwrap();
            let orders = ShardedQueue::new(&client, "/orders").with_dead_letters(&dead, 1);
            orders.supervised_deliveries(&view)
        } else {
            soon(Queue::new(&view.client(), "/orders").put_all(["a", "b"])).await.unwrap();
            Queue::new(&client, "/orders").with_dead_letters(&dead, 1).supervised_deliveries(&view)
        };
        service.lose_session().await;
        soon(soon(orders.recv()).await.unwrap().unwrap().ack_and_put(&next, "card")).await.unwrap();
        soon(soon(orders.recv()).await.unwrap().unwrap().nack()).await.unwrap();
        for (queue, data) in [(next, "card"), (dead, "b")] {
            assert_private(&stranger, &format!("{chroot}{}", queue.path())).await;
            let item = soon(queue.supervised_deliveries(&view).recv()).await.unwrap().unwrap();
            assert_eq!(item.data(), data.as_bytes());
            assert_private(&stranger, &format!("{chroot}{}", item.path())).await;
        }
    }
}

#[tokio::test]
async fn queue_without_compression_stays_so_under_a_supervisor_that_compresses() {
    let service = Service::start().await;
    let supervisor = service.supervisor.with_compression();
    let queue = Queue::new(&supervisor.client().without_compression(), "/plain");
    soon(queue.put("a")).await.unwrap();
    let delivery = soon(queue.supervised_deliveries(&supervisor).recv()).await.unwrap().unwrap();
    assert_eq!(delivery.data(), b"a");
}
