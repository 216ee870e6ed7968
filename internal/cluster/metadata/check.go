package metadata

// CheckNodeState returns the reason why a SetNodeState would be rejected, or nil.
func (v *View) CheckNodeState(node int32, state NodeState) error {
	if v.Version() < Version2 {
		return ErrNotFinalized
	}
	c := SetNodeState{Node: node, State: state}
	return c.edit(&edit{View: *v, topics: map[ID]*Topic{}})
}
