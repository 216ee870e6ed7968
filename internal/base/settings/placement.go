package settings

import "maps"

// PlacementSetting says whether a topic's partitions share their nodes. It works for any topic, so
// that a change of dedup.scope neither conflicts with it nor moves a replica.
const PlacementSetting = "dedup.placement"

// Placement is a value of PlacementSetting.
type Placement int

const (
	// PlaceAuto spreads the preferred leaders, and places the other replicas by the nodes' loads.
	PlaceAuto Placement = iota
	// PlaceTogether gives all partitions the same replicas and the same preferred leader.
	PlaceTogether
	// PlaceSpread spreads all replicas of the topic, even if the nodes' loads are then uneven.
	PlaceSpread
)

var placements = []string{PlaceAuto: "auto", PlaceTogether: "together", PlaceSpread: "spread"}

// String returns the value as it is written in dedup.placement.
func (p Placement) String() string { return placements[p] }

// togetherNote marks a topic for which auto means together. The replica lists cannot take its
// place: a restore makes them equal for every topic, and a canceled move makes them differ.
const togetherNote = defaultPrefix + PlacementSetting

// TopicPlacement returns the placement in effect for a topic with the given stored settings.
func TopicPlacement(stored map[string]string) Placement {
	placement := TopicKeys(stored).Placement
	if placement == PlaceAuto && stored[togetherNote] != "" {
		return PlaceTogether
	}
	return placement
}

// WithTogetherAsDefault returns a copy of a new topic's settings, under which dedup.placement=auto
// means together. own must not be nil.
func WithTogetherAsDefault(own map[string]string) map[string]string {
	own = maps.Clone(own)
	own[togetherNote] = PlaceTogether.String()
	return own
}
