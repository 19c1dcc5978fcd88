//! Shows what fills a store.
