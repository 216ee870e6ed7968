// Package reclaim gives a node's disk space back.
//
// The Remover deletes the files of deleted topics. Like most work that frees space, a removal
// starts with a write, so a full disk could stay full forever. The Rescuer prevents that.
package reclaim
