package wire

import (
	"maps"
	"slices"
)

// Decoded returns the API keys for which DecodeRequest has a schema.
func Decoded() []int16 {
	keys := slices.Concat(slices.Collect(maps.Keys(groupRequests)), slices.Collect(maps.Keys(otherRequests)))
	slices.Sort(keys)
	return keys
}
