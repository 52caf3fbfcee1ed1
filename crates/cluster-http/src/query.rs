//! Query parameters, as all APIs read them.

/// Decoded names and values, in order.
pub type Pairs = Vec<(String, String)>;

/// Decodes a query. Malformed pairs are dropped, as in the reference.
pub fn parse(query: &str) -> Pairs {
    cluster_types::pin_query::parse_query(query)
}

/// Returns the first value with this name, or an empty text.
pub fn first<'a>(pairs: &'a Pairs, name: &str) -> &'a str {
    pairs.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
}
