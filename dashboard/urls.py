"""The root URLconf of `fencewatch web`: the routes of shared_urls.py, and those of Fencewatch's own sign-in."""

from fencewatch.dashboard import shared_urls
from fencewatch.dashboard.pages.account import urls as account
from fencewatch.dashboard.pages.people import urls as people
from fencewatch.dashboard.pages.second_factor import urls as second_factor
from fencewatch.dashboard.pages.sign_in import urls as sign_in

urlpatterns = [
    *shared_urls.urlpatterns,
    *account.own_sign_in,
    *people.own_sign_in,
    *sign_in.urlpatterns,
    *second_factor.urlpatterns,
]

handler403 = shared_urls.handler403
handler404 = shared_urls.handler404
handler500 = shared_urls.handler500
