"""Optional OpenTelemetry tracing. Start with traces.py, which creates the spans; export.py sends them."""
