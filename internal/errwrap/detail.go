package errwrap

// A Detail is a [Sentinel] with a more specific text. Programs compare the library's
// errors with ==, so the public API reports the Sentinel itself, and uses the Detail
// only in messages.
type Detail struct {
	text     string
	sentinel error
}

// NewDetail returns a Detail of sentinel.
func NewDetail(text string, sentinel error) error { return &Detail{text, sentinel} }

// Error returns the specific text.
func (d *Detail) Error() string { return d.text }

// Unwrap returns the Sentinel.
func (d *Detail) Unwrap() error { return d.sentinel }

// SplitDetail returns err and its Sentinel if err itself is a Detail, and otherwise nil and err.
func SplitDetail(err error) (*Detail, error) {
	if d, ok := err.(*Detail); ok {
		return d, d.sentinel
	}
	return nil, err
}
