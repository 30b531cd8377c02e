// Package initial has the settings with which a new cluster begins. `healer init` writes them, and the demo runs with
// them, so that it shows what users get.
package initial

import "healer/config"

// Settings returns the lines of the file that depend on nothing but the engine.
func Settings(engine config.Engine) string {
	lines := "engine: " + string(engine) + "\n" +
		"profile: hands_off    # agents compare, repair and readmit by themselves (docs/reference/configuration.md#profile)\n" +
		"mode: auto            # observe: report only; advise: run what is approved\n" +
		"links: {heal: auto}   # report: leave a stopped link to `healer link heal`\n"
	if engine == config.EngineNative {
		lines += "ddl_triggers: true    " +
			"# event triggers in the database replicate migrations in order with the rows (docs/start/migrations.md)\n"
	}
	return lines
}
