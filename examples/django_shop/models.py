"""The shop's tables."""

from django.db import models


class Order(models.Model):
    cents = models.IntegerField()


class Invoice(models.Model):
    order = models.OneToOneField(Order, models.CASCADE)
    cents = models.IntegerField()
