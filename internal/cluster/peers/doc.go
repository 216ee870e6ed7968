// Package peers keeps what a node knows about the other nodes of its cluster.
//
// The Roster says which nodes there are, and passes them to the transport. The File stores them for
// the next start, which must reach its peers before it may open the metadata. Statuses asks each
// peer once a second for its clock, its settings, its connections and the metadata that it has
// applied.
//
// All types are safe for concurrent use once they are initialized.
package peers
