//! The web page that a node serves at `/`.
//!
//! The files in `page/` are compiled into the program. The page gets its data from the node's HTTP API and loads
//! nothing from other origins, so it works without internet access. Its URLs are relative, so a proxy may serve it under
//! a prefix.

use std::future::ready;

use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::routing::get;

/// The content security policy. It allows only this node's files, so a script injected through a tag never runs.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The d3-force graph layout and its dependencies. Their licence is in `page/d3/LICENSE`.
const D3: &str = concat!(
    include_str!("page/d3/d3-collection.min.js"),
    include_str!("page/d3/d3-dispatch.min.js"),
    include_str!("page/d3/d3-timer.min.js"),
    include_str!("page/d3/d3-quadtree.min.js"),
    include_str!("page/d3/d3-force.min.js"),
);

/// The URL path, media type and content of each file.
const FILES: [(&str, &str, &str); 43] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/page/views.css", "text/css; charset=utf-8", include_str!("page/views.css")),
    ("/page/d3.js", SCRIPT, D3),
    ("/page/api.js", SCRIPT, include_str!("page/api.js")),
    ("/page/cluster.js", SCRIPT, include_str!("page/cluster.js")),
    ("/page/consequences.js", SCRIPT, include_str!("page/consequences.js")),
    ("/page/death.js", SCRIPT, include_str!("page/death.js")),
    ("/page/degrees.js", SCRIPT, include_str!("page/degrees.js")),
    ("/page/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/page/drawing.js", SCRIPT, include_str!("page/drawing.js")),
    ("/page/elections.js", SCRIPT, include_str!("page/elections.js")),
    ("/page/events.js", SCRIPT, include_str!("page/events.js")),
    ("/page/feeds.js", SCRIPT, include_str!("page/feeds.js")),
    ("/page/headline.js", SCRIPT, include_str!("page/headline.js")),
    ("/page/history.js", SCRIPT, include_str!("page/history.js")),
    ("/page/instances.js", SCRIPT, include_str!("page/instances.js")),
    ("/page/layout.js", SCRIPT, include_str!("page/layout.js")),
    ("/page/listing.js", SCRIPT, include_str!("page/listing.js")),
    ("/page/main.js", SCRIPT, include_str!("page/main.js")),
    ("/page/nodes.js", SCRIPT, include_str!("page/nodes.js")),
    ("/page/orders.js", SCRIPT, include_str!("page/orders.js")),
    ("/page/outages.js", SCRIPT, include_str!("page/outages.js")),
    ("/page/overview.js", SCRIPT, include_str!("page/overview.js")),
    ("/page/panel.js", SCRIPT, include_str!("page/panel.js")),
    ("/page/parts.js", SCRIPT, include_str!("page/parts.js")),
    ("/page/patch.js", SCRIPT, include_str!("page/patch.js")),
    ("/page/problems.js", SCRIPT, include_str!("page/problems.js")),
    ("/page/routes.js", SCRIPT, include_str!("page/routes.js")),
    ("/page/service-rows.js", SCRIPT, include_str!("page/service-rows.js")),
    ("/page/services.js", SCRIPT, include_str!("page/services.js")),
    ("/page/shard-map.js", SCRIPT, include_str!("page/shard-map.js")),
    ("/page/shards.js", SCRIPT, include_str!("page/shards.js")),
    ("/page/view-elections.js", SCRIPT, include_str!("page/view-elections.js")),
    ("/page/view-history.js", SCRIPT, include_str!("page/view-history.js")),
    ("/page/view-members.js", SCRIPT, include_str!("page/view-members.js")),
    ("/page/view-problems.js", SCRIPT, include_str!("page/view-problems.js")),
    ("/page/view-seeds.js", SCRIPT, include_str!("page/view-seeds.js")),
    ("/page/view-services.js", SCRIPT, include_str!("page/view-services.js")),
    ("/page/view-shards.js", SCRIPT, include_str!("page/view-shards.js")),
    ("/page/views.js", SCRIPT, include_str!("page/views.js")),
    ("/page/LICENSE", "text/plain; charset=utf-8", include_str!("page/d3/LICENSE")),
];

/// Returns the routes that serve the page's files.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.into_iter().fold(Router::new(), |router, (path, kind, text)| {
        let headers = [(CONTENT_TYPE, kind), (CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")];
        router.route(path, get(move || ready((headers, text))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_referenced_file_is_served() {
        for (path, _, text) in FILES.iter().filter(|(path, ..)| *path != "/page/d3.js") {
            let named = text.split(['"', '\'']).filter_map(|word| {
                let own = word.strip_prefix("./").map(|name| format!("/page/{name}"));
                own.or_else(|| word.starts_with("page/").then(|| format!("/{word}")))
            });
            for name in named {
                assert!(FILES.iter().any(|(path, ..)| *path == name), "{path} names {name}");
            }
        }
    }
}
