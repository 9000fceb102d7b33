//! `export`, `import` and `diff`.

use serde_json::json;

use crate::fixture::Fixture;

#[tokio::test]
async fn exported_subtree_is_imported_and_compared() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "--parents", "/a/b", "text"]).await;
    fixture.run_with(&["create", "/a/raw", "-"], &[0xff, 0, 0x80]).await.text();
    fixture.ok(&["acl", "set", "/a/b", "world:anyone:cdrwa", "ip:10.0.0.0/8:r"]).await;
    let exported = fixture.run(&["export", "/a"]).await;
    let open = json!(["world:anyone:cdrwa"]);
    assert_eq!(
        exported.json(),
        [
            json!({ "format": "znode-export", "version": 2 }),
            json!({ "path": "/", "data": "", "acl": open, "mode": "persistent" }),
            json!({
                "path": "/b",
                "data": "text",
                "acl": ["world:anyone:cdrwa", "ip:10.0.0.0/8:r"],
                "mode": "persistent",
            }),
            json!({ "path": "/raw", "data_base64": "/wCA", "acl": open, "mode": "persistent" }),
            json!({ "end": "znode-export", "nodes": 3 }),
        ]
    );
    let imported = fixture.run_with(&["import", "/copy"], &exported.out).await;
    assert_eq!(imported.text(), "nodes: 3 created, 0 overwritten, 0 unchanged\n");
    assert_eq!(fixture.ok(&["diff", "/a", "/copy"]).await, "");
    assert_eq!(fixture.run(&["get", "/copy/raw"]).await.out, [0xff, 0, 0x80]);

    fixture.ok(&["set", "/copy/b", "other"]).await;
    fixture.ok(&["create", "/copy/new"]).await;
    fixture.ok(&["rm", "/copy/raw"]).await;
    let differs = fixture.run(&["diff", "/a", "/copy"]).await;
    assert_eq!((differs.code, &differs.out[..]), (1, &b"~ /b (data)\n+ /new\n- /raw\n"[..]));
    let differs = fixture.run_with(&["diff", "/copy", "--file", "-", "--json"], &exported.out);
    let differs = differs.await;
    assert_eq!(differs.json()[1], json!({ "path": "/new", "only_in": "first" }));
    assert_eq!((differs.code, &differs.errors[..]), (1, ""));
}

/// Changed nodes are overwritten only if the option `--overwrite` is set.
#[tokio::test]
async fn interrupted_import_can_be_continued() {
    let fixture = Fixture::start().await;
    let nodes = ["/", "/a", "/a/b", "/c"].map(|path| json!({ "path": path, "data": path }));
    let text: String = nodes.iter().map(|node| format!("{node}\n")).collect();
    let import = async |options: &[&str]| {
        let arguments = [&["import", "--json", "/i"][..], options].concat();
        fixture.run_with(&arguments, text.as_bytes()).await
    };
    let told = |created: u32, overwritten: u32, unchanged: u32| {
        [json!({ "created": created, "overwritten": overwritten, "unchanged": unchanged })]
    };
    assert_eq!(import(&[]).await.json(), told(4, 0, 0));
    // As if it had been interrupted.
    fixture.ok(&["rm", "--recursive", "--yes", "/i/a"]).await;
    assert_eq!(import(&[]).await.json(), told(2, 0, 2));

    fixture.ok(&["rm", "/i/a/b"]).await;
    fixture.ok(&["set", "/i/c", "newer"]).await;
    import(&[]).await.failed(4, "/i/c (data)");
    fixture.run(&["get", "/i/a/b"]).await.failed(3, "does not exist");
    assert_eq!(fixture.ok(&["get", "/i/c"]).await, "newer");
    assert_eq!(import(&["--overwrite"]).await.json(), told(1, 1, 2));
    assert_eq!(fixture.ok(&["get", "/i/c"]).await, "/c");

    fixture.run_with(&["import", "/i"], b"{}").await.failed(2, "line 1: the `path` field");
    fixture.run_with(&["import", "/x/y"], text.as_bytes()).await.failed(3, "--parents");
}

#[tokio::test]
async fn acl_with_hidden_password_hashes_is_not_exported() {
    let fixture = Fixture::start().await;
    let entry = "digest:ann:lK75jTNcA+U9vtVEw5vB51mj/w4=:cdrwa";
    fixture.ok(&["create", "/a", "--acl", entry, "--acl", "world:anyone:r"]).await;
    fixture.run(&["export", "/a"]).await.failed(5, "use --no-acl");
    let exported = fixture.run(&["export", "--no-acl", "/a"]).await;
    assert_eq!(exported.json()[1], json!({ "path": "/", "data": "", "mode": "persistent" }));
}

#[tokio::test]
async fn children_of_a_read_only_node_are_imported() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "--parents", "/a/b"]).await;
    fixture.ok(&["acl", "set", "/a", "world:anyone:r"]).await;
    let exported = fixture.run(&["export", "/a"]).await;
    let imported = fixture.run_with(&["import", "/copy"], &exported.out).await;
    assert_eq!(imported.text(), "nodes: 2 created, 0 overwritten, 0 unchanged\n");
    assert_eq!(fixture.ok(&["diff", "/a", "/copy"]).await, "");
}
