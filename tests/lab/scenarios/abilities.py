"""Runs the scenarios for images, the web, questions, routing and reuse against a scripted provider."""

import images
import people
import reuse
import web
from world import argument_parser, run_all

if __name__ == "__main__":
    listed = images.SCENARIOS + web.SCENARIOS + people.SCENARIOS + reuse.SCENARIOS
    scenarios = [(each.__name__, each) for each in listed]
    run_all(scenarios, argument_parser(__doc__).parse_args(), "toy", "openai")
