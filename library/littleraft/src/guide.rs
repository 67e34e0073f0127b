//! Tutorials and guides.
//!

#![doc = include_str!("../guide/rustdoc-links.txt")]
#![doc = include_str!("../guide/README.md")]

// A guide defines its links as paths in the repository. The first definition of a link takes
// precedence, so `rustdoc-links.txt` redirects them to the modules below.
macro_rules! guides {
    ($($module:ident $file:literal $summary:literal)*) => {$(
        #[doc = concat!($summary, "\n\n", include_str!("../guide/rustdoc-links.txt"))]
        #[doc = include_str!(concat!("../guide/", $file))]
        pub mod $module {}
    )*};
}

guides! {
    first_cluster "first-cluster.md" "The first tutorial: a replicated counter."
    service "service.md" "The second tutorial: an HTTP service in three processes."
    state_machine "state-machine.md" "How to implement [`StateMachine`](crate::StateMachine)."
    requests "requests.md" "How to send requests to a [`Replica`](crate::Replica)."
    testing "testing.md" "How to test an application under faults, on virtual time."
    operations "operations.md" "How to deploy replicas and monitor their [`status`](crate::status)."
    administration "administration.md" "How to operate a service with `littleraft-admin`."
    membership "membership.md" "How to change the [`membership`](crate::membership) of a cluster."
    recovery "recovery.md" "How to replace a disk, restore a backup and recover from quorum loss."
    on_disk "on-disk.md" "How to implement the traits in [`raw`](crate::raw) for a database."
    sharding "sharding.md" "How to run many groups in one process with `littleraft-groups`."
    transport "transport.md" "How to implement [`Cluster`](crate::Cluster)."
    from_little_raft "from-little-raft.md" "For users of the original `little_raft` crate."
    from_openraft "from-openraft.md" "For users of openraft."
    from_raft_rs "from-raft-rs.md" "For users of raft-rs."
}
