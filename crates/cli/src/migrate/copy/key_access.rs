//! Checks that the scans of a copy see the keys that it selects.

use super::Job;
use super::side::{Masters, Side};
use crate::admin::hidden_keys::{self, hides_keys};
use crate::admin::{Node, Result};
use crate::session::concurrently;

/// A key that the source hides would be neither copied nor missed by the verification.
pub(super) async fn source_obstacle(job: &Job<'_>, masters: &Masters) -> Result<Option<String>> {
    let dbs = Vec::from_iter(job.scope.pairs(&masters.source).into_keys());
    let Some(node) = find_hiding_node(job, &job.source, &masters.source, &dbs).await? else { return Ok(None) };
    Ok(Some(format!(
        "{} hides keys from this user; {}, or select keys within its patterns with --prefix",
        node.address,
        hidden_keys::REMEDY
    )))
}

/// A key that the target hides is no obstacle, because the copy fails if it must write that key.
pub(super) async fn target_warning(job: &Job<'_>, masters: &Masters) -> Result<Option<String>> {
    let dbs = Vec::from_iter(job.scope.pairs(&masters.source).into_values());
    let Some(node) = find_hiding_node(job, &job.target, &masters.target, &dbs).await? else { return Ok(None) };
    Ok(Some(format!("the keys that {} hides from this user were not inspected", node.address)))
}

async fn find_hiding_node<'a>(
    job: &Job<'_>,
    side: &Side<'_>,
    nodes: &'a [Node],
    dbs: &[u16],
) -> Result<Option<&'a Node>> {
    let prefixes = Vec::from_iter(job.scope.filter.prefixes.iter().map(String::as_str));
    let queries = nodes.iter().map(async |node| {
        for db in dbs {
            if hides_keys(&side.session.client, &node.address, *db, &prefixes).await? {
                return Ok(Some(node));
            }
        }
        Ok(None)
    });
    Ok(concurrently(queries).await?.into_iter().flatten().next())
}
