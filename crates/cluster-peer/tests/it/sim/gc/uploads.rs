//! What a garbage collection and a drain keep of uploads.

use super::*;

#[test]
fn sim_an_upload_from_an_earlier_build_stays_and_holds_up_a_drain_until_that_peer_answers() {
    let cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    cluster.run(20);
    pass_for_earlier_build(&cluster, 1);
    store(&cluster, 0, file(0));
    let pinned_first = cluster.pin_at(0, 1, cluster.id(2)).cid;
    note_as_sent(&cluster, &[Block::verified(pinned_first, Default::default())]);
    let mut with_root_inside = file(0);
    with_root_inside.rotate_right(2);
    note_as_sent(&cluster, &with_root_inside);
    let progress = |order| cluster.ask(0, move |c| async move { c.drain(order).await }).expect("asked");
    progress(Some(DrainOrder::Drain));
    cluster.run(60);
    assert!(format!("{:?}", progress(None)).contains("just uploaded"));

    cluster.net.partition(&[&[cluster.id(0), cluster.id(2)], &[cluster.id(1)]]);
    cluster.run(600);
    collect(&cluster);
    assert_eq!((has_first_file(&cluster, 0), progress(None).state), (Some(true), DrainState::Draining));
    cluster.net.heal();

    assert!(drains(&cluster));
    collect(&cluster);
    assert_eq!(has_first_file(&cluster, 0), Some(false));
}

#[test]
fn a_peer_without_records_of_its_uploads_gives_up_nothing_until_the_open_batches_are_over() {
    for (has_records, is_earlier) in [(true, true), (false, false), (false, true)] {
        let mut cluster = Cluster::of(2, &setup(1, 1));
        cluster.run(20);
        cluster.change(0, Peer::stop);
        let store = Arc::clone(&cluster.peers[0].store);
        match has_records {
            true => former::remove_other_rows(&*store),
            false => store.remove_range(Table::Peer, Bound::Unbounded, Bound::Unbounded),
        }
        .expect("removed");
        cluster.change(0, Peer::start);
        cluster.run(20);
        if is_earlier {
            pass_for_earlier_build(&cluster, 1);
        }
        let gives_up = || {
            cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
            cluster.run(15);
            let progress = cluster.ask(0, |c| async move { c.drain(None).await }).expect("asked");
            [cluster.ask(0, |c| c.roots().try_concat()).is_ok(), progress.state == DrainState::Drained]
        };

        assert_eq!(gives_up(), [has_records || !is_earlier; 2]);
        cluster.run(260);
        assert_eq!(gives_up(), [true; 2]);
    }
}

#[test]
fn an_upload_from_an_earlier_build_stays_from_its_first_ping_on() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    cluster.run(20);
    let mut ping = cluster.peers[0].monitor().latest_for("ping", &cluster.id(0)).expect("a ping");
    ping.peer = crate::sim::peer::name_of(9);
    ping.value = r#"{"peer_name":"earlier"}"#.into();
    cluster.peers[0].monitor().log_metric(ping);

    note_as_sent(&cluster, &file(0));

    cluster.run(60);
    assert!(cluster.ask(0, |c| c.roots().try_concat()).expect("listed").contains(&root(0)));
}

#[test]
fn sim_an_upload_whose_pin_never_arrives_stays_until_all_members_say_that_it_was_removed() {
    for embeds in [false, true] {
        let cluster = Cluster::of(3, &Setup { embeds, ..setup(1, 1) });
        let blocks = file(0);
        let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), PinOptions::default()) };
        let is_kept = || {
            cluster.run(900);
            collect(&cluster);
            let in_node = cluster.peers[0].node.as_ref().and_then(|node| node.has(&blocks));
            in_node.unwrap_or_else(|| cluster.peers[0].daemon.world().pins.contains_key(&root(0)))
        };
        // Only the peer that took the upload has its pin.
        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        let logged = pin.clone();
        cluster.ask(2, |c| async move { c.pin(logged).await }).expect("pinned");
        match embeds {
            true => store(&cluster, 0, blocks.clone()),
            false => cluster.peers[0].daemon.world().blocks.extend(blocks.iter().map(|it| (it.cid, it.data.clone()))),
        }
        let rpc = cluster.peers[0].rpc().expect("it runs");
        cluster
            .ask(0, |_| async move { rpc.call::<IPFSConnector::PinStored>(Target::Local, pin).await })
            .expect("kept");
        assert!(is_kept());

        cluster.ask(2, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
        cluster.net.heal();

        assert!(!is_kept());
    }
}

#[test]
fn sim_an_upload_that_lacks_blocks_is_kept_as_well() {
    let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let blocks = file(0).split_off(1);
    let is_kept = || {
        cluster.run(900);
        collect(&cluster);
        cluster.peers[0].node.as_ref().and_then(|node| node.has(&blocks)) == Some(true)
    };
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);
    store(&cluster, 0, blocks.clone());
    let (rpc, whole) = (cluster.peers[0].rpc().expect("it runs"), Pin::new(root(0), PinOptions::default()));
    cluster.ask(0, |_| async move {
        let root = Pin { max_depth: 0, ..whole.clone() };
        rpc.call::<IPFSConnector::CheckStored>(Target::Local, whole).await.expect_err("a block is missing");
        rpc.call::<IPFSConnector::KeepStored>(Target::Local, root).await.expect("kept");
    });
    assert!(is_kept());

    cluster.net.heal();
    assert!(!is_kept(), "no member has a pin");
}

/// The second of two peers holds file 0, with damage that nobody has noticed. It was uploaded again to the first.
fn uploaded_over_damage(before_upload: impl FnOnce(&Cluster)) -> Cluster {
    let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let (blocks, pin) = (file(0), Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) });
    let node = |at: usize| cluster.peers[at].node.as_ref().expect("a node");
    store(&cluster, 1, blocks.clone());
    let pin = cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(5);
    let segment = node(1).segments().remove(0);
    let mut bytes = std::fs::read(&segment).expect("read");
    let at = bytes.windows(blocks[1].data.len()).position(|data| data == blocks[1].data).expect("stored");
    bytes[at] ^= 1;
    std::fs::write(segment, bytes).expect("written");
    before_upload(&cluster);

    store(&cluster, 0, blocks.clone());
    let rpc = cluster.peers[0].rpc().expect("it runs");
    let protect = async move { rpc.call::<IPFSConnector::PinStoredLocal>(Target::Local, pin).await };
    cluster.ask(0, |_| protect).expect("kept");
    cluster
}

#[test]
fn sim_an_upload_stays_until_it_has_healed_a_copy_whose_damage_nobody_had_noticed() {
    let cluster = uploaded_over_damage(|_| {});

    for _ in 0..3 {
        collect(&cluster);
        cluster.run(120);
    }

    assert_eq!([0, 1].map(|at| has_first_file(&cluster, at)), [Some(false), Some(true)]);
}

#[test]
fn sim_a_drain_waits_until_an_upload_has_healed_such_a_copy() {
    for is_drained_before in [false, true] {
        let cluster = uploaded_over_damage(|cluster| assert!(!is_drained_before || drains(cluster)));

        assert_eq!((drains(&cluster), has_first_file(&cluster, 1)), (true, Some(true)));
    }
}

#[test]
fn sim_an_upload_that_can_heal_a_copy_outlives_a_cleanup() {
    let mut cluster = uploaded_over_damage(|_| {});
    cluster.change(0, Peer::stop);
    former::remove_other_rows(&*cluster.peers[0].store).expect("removed");
    cluster.change(0, Peer::start);
    cluster.run(20);

    assert_eq!((drains(&cluster), has_first_file(&cluster, 1)), (true, Some(true)));
}

#[test]
fn sim_an_upload_for_the_pin_of_other_peers_is_protected_or_fails() {
    for (embeds, is_collected) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::of(3, &Setup { embeds, ..setup(1, 1) });
        let (blocks, pin) = (file(0), Pin::new(root(0), PinOptions::default()));
        let earlier = Pin { allocations: vec![cluster.id(1)], ..pin.clone() };
        cluster.ask(0, |c| async move { c.request(Owner::user("ann"), earlier, Purpose::Pin).await }).expect("pinned");
        let (adder, wished, holders) = (cluster.peers[2].adder(), pin.clone(), vec![cluster.id(0)]);
        let sent = stream::iter(blocks.clone()).map(Ok).boxed();
        cluster.run(5);
        // The holder cannot fetch the blocks yet.
        cluster.net.partition(&[&[cluster.id(0), cluster.id(2)], &[cluster.id(1)]]);
        let send = async move {
            let mut ingest = adder.ingest(wished, holders).await?;
            ingest.send(sent).await.map(|()| ingest)
        };
        let ingest = cluster.ask(2, |_| send).expect("stored");
        if is_collected {
            let removed = cluster.ask(0, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
            cluster.run(1);
            cluster.crash(0);
            // All members must answer, or the collection keeps the trash.
            cluster.net.heal();
            cluster.run(120);
            cluster.change(0, |peer, ground| peer.start(ground));
            cluster.run(15);
            collect(&cluster);
            cluster
                .ask(2, |c| async move { c.request(Owner::user("ann"), removed, Purpose::Verbatim).await })
                .expect("set");
        }

        let pinned = cluster.ask(2, |_| async move { ingest.pin(root(0), vec![(Owner::SHARED, pin)], true).await });

        let holds = |at: usize| {
            let in_node = cluster.peers[at].node.as_ref().and_then(|node| node.has(&blocks));
            in_node.unwrap_or_else(|| cluster.peers[at].daemon.world().pins.contains_key(&root(0)))
        };
        assert_eq!((pinned.is_ok(), holds(0)), (!is_collected, !is_collected), "{pinned:?}");
        cluster.net.heal();
        cluster.run(1_800);
        collect(&cluster);
        assert_eq!([0, 1].map(holds), [false, !is_collected]);
    }
}

#[test]
fn sim_an_upload_outlives_an_older_removal_that_arrives_before_its_pin() {
    let cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    let blocks = file(0);
    let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), PinOptions::default()) };
    let pin_at = |number| {
        let pin = pin.clone();
        cluster.ask(number, |c| async move { c.pin(pin).await }).expect("pinned");
    };
    let is_kept = || {
        cluster.run(60);
        collect(&cluster);
        cluster.peers[0].node.as_ref().and_then(|node| node.has(&blocks)) == Some(true)
    };
    store(&cluster, 0, blocks.clone());
    pin_at(0);
    cluster.run(5);
    let [holder, remover, uploader] = [0, 1, 2].map(|number| cluster.id(number));
    cluster.net.partition(&[&[holder], &[remover], &[uploader]]);
    cluster.ask(1, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
    pin_at(2);
    let (rpc, stored) = (cluster.peers[0].rpc().expect("it runs"), pin.clone());
    cluster.ask(0, |_| async move { rpc.call::<IPFSConnector::PinStored>(Target::Local, stored).await }).expect("kept");

    cluster.net.partition(&[&[holder, remover], &[uploader]]);
    cluster.run(120);
    assert!(is_kept() && cluster.ask(0, |c| async move { c.pin_get(&root(0)).await }).is_err());

    cluster.net.heal();
    cluster.run(120);
    assert!(is_kept());
    cluster.ask(1, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
    assert!(!is_kept());
}
