//! Limits concurrent work, so that one tenant cannot use all of a shared resource.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::tenant::Tenants;

/// A semaphore with a lower limit for each tenant.
pub struct Permits {
    all: Arc<Semaphore>,
    per_tenant: usize,
    tenants: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// One permit from the semaphore of each tenant of a request, and one from the shared semaphore.
/// They are released on drop.
pub type Permit = Vec<OwnedSemaphorePermit>;

impl Permits {
    /// Creates `total` permits, of which one tenant may hold `per_tenant`.
    pub fn new(total: usize, per_tenant: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(total)),
            per_tenant,
            tenants: Mutex::default(),
        }
    }

    /// Waits for a permit. Requests are served in order.
    pub async fn acquire(&self, tenants: &Tenants) -> Permit {
        let mut permits = Vec::new();
        for semaphore in self.semaphores(tenants) {
            permits.push(
                semaphore
                    .acquire_owned()
                    .await
                    .expect("semaphore should stay open"),
            );
        }
        permits
    }

    /// Returns a permit if one is available now.
    pub fn try_acquire(&self, tenants: &Tenants) -> Option<Permit> {
        self.semaphores(tenants)
            .into_iter()
            .map(|semaphore| semaphore.try_acquire_owned().ok())
            .collect()
    }

    /// Returns the semaphores in a fixed order, which prevents deadlocks.
    fn semaphores(&self, tenants: &Tenants) -> Vec<Arc<Semaphore>> {
        let mut by_tenant = self.tenants.lock();
        by_tenant.retain(|_, semaphore| semaphore.strong_count() > 0);
        let of_tenant = |id: &str| {
            let entry = by_tenant.entry(id.to_owned()).or_default();
            let semaphore = entry
                .upgrade()
                .unwrap_or_else(|| Semaphore::new(self.per_tenant).into());
            *entry = Arc::downgrade(&semaphore);
            semaphore
        };
        tenants
            .tenant_ids()
            .map(of_tenant)
            .chain([Arc::clone(&self.all)])
            .collect()
    }
}
