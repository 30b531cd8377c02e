package conninfo

import (
	"errors"
	"strings"
)

// FromService adds to p the missing parameters from the service of that name in a service
// file (pg_service.conf: sections with lines keyword=value).
func (p Params) FromService(name, file string) (Params, error) {
	inside, found := false, false
	for line := range strings.Lines(file) {
		line = strings.Trim(line, space)
		if line == "" || line[0] == '#' {
			continue
		}
		if section, ok := strings.CutPrefix(line, "["); ok {
			if found {
				break // only the first of that name is used
			}
			inside = section == name+"]"
			found = inside
			continue
		}
		if !inside {
			continue
		}
		key, value, ok := strings.Cut(line, "=")
		switch {
		case !ok:
			return nil, errors.New("in the service file (pg_service.conf), a line of this service is not of the form keyword=value")
		case key == "service":
			return nil, errors.New("the service refers to another service, which libpq does not allow")
		case !known(key):
			return nil, unknown(key, false)
		case p.Get(key) == "":
			p = p.With(key, value)
		}
	}
	if !found {
		return nil, errors.New("the service is not defined in the service file")
	}
	return p, p.Check()
}
