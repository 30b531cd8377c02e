package goschema

// Seal forbids additional fields in every object of a decoded schema or document, so that
// a test notices undocumented ones.
func Seal(doc any) {
	switch v := doc.(type) {
	case map[string]any:
		if _, ok := v["properties"]; ok {
			v["additionalProperties"] = false
		}
		for _, sub := range v {
			Seal(sub)
		}
	case []any:
		for _, sub := range v {
			Seal(sub)
		}
	}
}
