package schema

import "strings"

// Slots is the number of hash slots of a Redis Cluster.
const Slots = 16384

// Slot returns the cluster slot of a key: the CRC16 (XMODEM) of its hash tag,
// or of all of it if it has none. See the Redis Cluster specification, "Hash
// tags".
func Slot(key string) int {
	if t := hashTag(key); t != "" {
		key = t
	}
	var crc uint16
	for i := range len(key) {
		crc ^= uint16(key[i]) << 8
		for range 8 {
			carry := crc >> 15
			crc = crc<<1 ^ carry*0x1021 // the polynomial x^16 + x^12 + x^5 + 1
		}
	}
	return int(crc % Slots)
}

// hashTag returns the text between the first opening brace and the next closing
// one, or "" if either is missing.
func hashTag(key string) string {
	_, rest, _ := strings.Cut(key, "{")
	t, _, found := strings.Cut(rest, "}")
	if !found {
		return ""
	}
	return t
}
