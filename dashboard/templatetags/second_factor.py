"""Template tags for the section about a second factor on the account page."""

from django import template

from fencewatch.dashboard.people import second_factor

register = template.Library()
register.simple_tag(second_factor.factor_of, name="second_factor_of")
register.simple_tag(second_factor.is_required, name="requires_second_factor")
