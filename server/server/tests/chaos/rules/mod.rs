//! What must hold in the histories of clients, whatever happens to the servers.

pub mod fencing;
pub mod leases;
pub mod watches;
