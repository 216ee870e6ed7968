package metadata

// WithClusterID returns the body of a snapshot with another cluster ID.
func WithClusterID(body []byte, cluster ID) ([]byte, error) {
	s, err := Parse(body)
	if err != nil {
		return nil, err
	}
	s.view.cluster = cluster
	return s.AppendTo(nil), nil
}
