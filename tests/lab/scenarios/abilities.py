"""Runs the scenarios for images, the web, questions and routing against a scripted provider."""

import images
import people
import web
from world import argument_parser, run_all

if __name__ == "__main__":
    listed = images.SCENARIOS + web.SCENARIOS + people.SCENARIOS
    scenarios = [(each.__name__, each) for each in listed]
    run_all(scenarios, argument_parser(__doc__).parse_args(), "toy", "openai")
